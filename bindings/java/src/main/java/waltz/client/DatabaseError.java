package waltz.client;

import java.sql.SQLException;
import java.sql.SQLRecoverableException;
import java.sql.SQLTransientConnectionException;
import java.sql.SQLTransientException;

/** An exception in the form that the marks state machine classifies. */
record DatabaseError(String kind, String sqlState, Integer code, String message, String routine) {
    static final String CONNECTION = "connection";

    /** Describes the driver's exception, which frameworks wrap in their own. */
    static DatabaseError of(Throwable thrown) {
        for (Throwable cause : Throwables.chainOf(thrown)) {
            if (cause instanceof NotYetKnownException || cause instanceof DatabaseWentBackException
                || cause instanceof AbstractClientCallbacksForJDBC.ForbiddenJdbcCallException) {
                break;
            }
            if (cause instanceof SQLException error) {
                return new DatabaseError(kindOf(error), Throwables.callOr(error::getSQLState, null), codeOf(error),
                    Throwables.describe(error), Throwables.callOr(() -> Drivers.routineOf(error), null));
            }
        }
        return new DatabaseError("application", null, null, Throwables.describe(thrown), null);
    }

    /** Returns a driver's exception for the caller to throw, and throws any other one unchecked. */
    static SQLException rethrow(Throwable failure) {
        if (failure instanceof SQLException error) {
            return error;
        }
        throw Throwables.rethrow("", failure);
    }

    private static int codeOf(SQLException error) {
        return Throwables.callOr(error::getErrorCode, 0);
    }

    private static String kindOf(SQLException error) {
        // A pool's timeout has no vendor code. MariaDB's driver uses the same class for many errors that have one.
        if (error instanceof SQLRecoverableException
            || (error instanceof SQLTransientConnectionException && codeOf(error) == 0)) {
            return CONNECTION;
        }
        return error instanceof SQLTransientException ? "operational" : "database";
    }
}
