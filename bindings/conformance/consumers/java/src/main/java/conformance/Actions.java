package conformance;

import java.sql.SQLException;

/** The verbs of a script that differ between drivers. An instance belongs to one call of {@code apply}. */
interface Actions {
    /** Inserts a row for the transaction. The database rejects a null note. */
    void insert(String note) throws SQLException;

    void sql(String statement) throws SQLException;

    /** Inserts "outer" within a savepoint, and "inner" within a second one that is rolled back. */
    void savepoints() throws SQLException;

    /** Inserts a row with the hook's name, and has that hook of the framework insert another one. */
    default void hook(String name) {
        throw new UnsupportedOperationException("this driver has no hooks");
    }

    /** Calls {@code commit} on the connection that the application was given. */
    void commit() throws SQLException;
}
