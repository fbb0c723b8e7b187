package waltz.client;

import java.io.IOException;
import java.lang.reflect.Field;
import java.net.Socket;
import java.sql.Connection;
import java.sql.SQLException;
import java.util.Iterator;

/** What JDBC has no portable call for. The jar depends on no driver, so this uses reflection. */
final class Drivers {
    private static final String PGJDBC = "PostgreSQL JDBC Driver";
    private static final String PGJDBC_CONNECTION = "org.postgresql.PGConnection";

    private Drivers() {
    }

    /** Whether the driver accepts several statements in one text, and runs them in order in one round trip. */
    static boolean joinsStatements(Connection connection) throws SQLException {
        return PGJDBC.equals(connection.getMetaData().getDriverName()) && !describesFirst(connection);
    }

    /**
     * With {@code prepareThreshold=-1}, PgJDBC has the server parse all statements of a text before it executes the
     * first. Parsing a query would fix the snapshot too early, and would miss a statement that the same text prepares.
     */
    private static boolean describesFirst(Connection connection) {
        try {
            Class<?> type = Class.forName(PGJDBC_CONNECTION, false, connection.getClass().getClassLoader());
            return (Integer) invoke(connection.unwrap(type), "getPrepareThreshold") < 0;
        } catch (SQLException | ReflectiveOperationException | RuntimeException error) {
            Threads.LOG.log(System.Logger.Level.DEBUG, "can't read the driver's prepareThreshold", error);
            return false;
        }
    }

    /** Closes a connection on which another thread is blocked, which makes that call fail. This may block too. */
    static void abort(Connection pooled) {
        try {
            Connection physical = pooled.isWrapperFor(Connection.class) ? pooled.unwrap(Connection.class) : pooled;
            String driver = physical.getClass().getName();
            if (driver.startsWith("org.mariadb.") && closeSocketOfMariaDb(physical)) {
                return;
            }
            physical.abort(Runnable::run);
            if (driver.startsWith("org.postgresql.")) {
                // A session that waits for a lock does not notice that its client is gone, and would keep its slot.
                invoke(invoke(physical, "getQueryExecutor"), "sendQueryCancel");
            }
        } catch (SQLException | ReflectiveOperationException | RuntimeException error) {
            Threads.LOG.log(System.Logger.Level.DEBUG, "aborting a database connection has failed", error);
        }
    }

    /** The function in PostgreSQL's source that has reported an error, or null. A batch wraps that error. */
    static String routineOf(SQLException error) {
        Iterator<Throwable> chain = error.iterator();
        for (int count = 0; count < Throwables.MAX_CAUSES && chain.hasNext(); count++) {
            try {
                Object fields = invoke(chain.next(), "getServerErrorMessage");
                if (fields != null) {
                    return (String) invoke(fields, "getRoutine");
                }
            } catch (ReflectiveOperationException notOfPgJdbc) {
                // A later exception of the chain may be one of PgJDBC.
            }
        }
        return null;
    }

    /** Calls a public method without parameters. */
    static Object invoke(Object target, String method) throws ReflectiveOperationException {
        return target.getClass().getMethod(method).invoke(target);
    }

    /**
     * MariaDB's {@code abort} sends {@code KILL} on a new connection, which after a failover hits an unrelated session.
     * It then reads from the socket, and so waits for the blocked call.
     */
    private static boolean closeSocketOfMariaDb(Connection connection) {
        try {
            Object client = field(connection, "client");
            boolean failsOver = client.getClass().getSimpleName().startsWith("MultiPrimary");
            ((Socket) field(failsOver ? field(client, "currentClient") : client, "socket")).close();
            return true;
        } catch (IOException | ReflectiveOperationException | RuntimeException error) {
            Threads.LOG.log(System.Logger.Level.WARNING, "can't close the socket of a MariaDB connection, so its call "
                + "may stay blocked. Use version 3 or 4 of the driver on the class path, or set its socketTimeout",
                error);
            return false;
        }
    }

    private static Object field(Object target, String name) throws ReflectiveOperationException {
        for (Class<?> type = target.getClass(); type != null; type = type.getSuperclass()) {
            for (Field field : type.getDeclaredFields()) {
                if (field.getName().equals(name)) {
                    field.setAccessible(true);
                    return field.get(target);
                }
            }
        }
        throw new NoSuchFieldException(target.getClass().getName() + "." + name);
    }
}
