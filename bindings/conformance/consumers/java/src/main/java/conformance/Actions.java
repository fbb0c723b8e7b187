package conformance;

import java.sql.SQLException;

/** The verbs of a script that differ between drivers. An instance belongs to one call of {@code apply}. */
interface Actions {
    /** Inserts a row for the transaction. The database rejects a null note. */
    void insert(String note) throws SQLException;

    void sql(String statement) throws SQLException;

    /** Inserts "outer" within a savepoint, and "inner" within a second one that is rolled back. */
    void savepoints() throws SQLException;

    /** Calls {@code commit} on the connection that the application was given. */
    void commit() throws SQLException;
}
