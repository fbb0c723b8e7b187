package waltz.client;

import java.lang.reflect.InvocationHandler;
import java.lang.reflect.InvocationTargetException;
import java.lang.reflect.Method;
import java.lang.reflect.Proxy;
import java.sql.Connection;
import java.sql.DatabaseMetaData;
import java.sql.ResultSet;
import java.sql.SQLException;
import java.sql.Statement;
import java.util.Collections;
import java.util.IdentityHashMap;
import java.util.List;
import java.util.Set;
import waltz.client.AbstractClientCallbacksForJDBC.ForbiddenJdbcCallException;

/**
 * Lends a connection to the application. It refuses the JDBC calls that would end or change the transaction, has the
 * state machine's guard check every statement, and tells the guard about statements that fail.
 */
final class GuardedConnection {
    private static final Set<String> FORBIDDEN =
        Set.of("commit", "abort", "setAutoCommit", "setReadOnly", "setCatalog", "setTransactionIsolation", "unwrap");
    private static final Set<String> PREPARE = Set.of("prepareStatement", "prepareCall");
    private static final Set<String> EXECUTE = Set.of("execute", "executeQuery", "executeUpdate", "executeLargeUpdate");
    /** Further calls that run SQL on the server. Errors of other calls, such as a getter's, stay in the driver. */
    private static final Set<String> RUN_SQL = Set.of("executeBatch", "executeLargeBatch", "getMoreResults", "next",
        "insertRow", "updateRow", "deleteRow", "refreshRow", "setSavepoint", "releaseSavepoint", "rollback");
    /** Objects of these types give access to their connection, so they are guarded too. */
    private static final List<Class<?>> LEAD_BACK = List.of(Statement.class, DatabaseMetaData.class, ResultSet.class);

    private final DatabaseTransaction transaction;
    private final Handle operation;
    private final Runnable onClose;
    private final Connection lent;
    /** The savepoints that were set through JDBC calls. The guard tracks those that were set through SQL. */
    private final Set<Object> savepoints =
        Collections.synchronizedSet(Collections.newSetFromMap(new IdentityHashMap<>()));
    private volatile boolean isOver;
    private volatile SQLException lastFailure;

    /** {@code onClose} is what the application's {@code close} does. */
    GuardedConnection(DatabaseTransaction transaction, Handle operation, Runnable onClose) {
        this.transaction = transaction;
        this.operation = operation;
        this.onClose = onClose;
        this.lent = new Guarded(transaction.connection(), null, null).as(Connection.class);
    }

    Connection lent() {
        return lent;
    }

    /** Starts the next transaction of a batch, which must not undo an earlier one. */
    void forgetSavepoints() {
        savepoints.clear();
    }

    /** Refuses all further use. */
    void end() {
        isOver = true;
    }

    /** The last failure of a statement since the previous call, unless it was rolled back to a savepoint; or null. */
    SQLException takeFailure() {
        SQLException failure = lastFailure;
        lastFailure = null;
        return failure;
    }

    private void check(String question, String sql) throws ForbiddenJdbcCallException {
        if (operation.ask(question, sql) instanceof List<?> refusal) {
            throw new ForbiddenJdbcCallException((String) refusal.get(0), (String) refusal.get(1));
        }
    }

    private void report(SQLException failure) {
        lastFailure = failure;
        DatabaseError error = DatabaseError.of(failure);
        operation.ask("statement_failed", error.kind(), error.sqlState(), error.code(), error.message());
        try {
            transaction.keepOpen();
        } catch (SQLException unknownState) {
            failure.addSuppressed(unknownState);
            end();
        }
    }

    /** The connection, or an object that came from it. */
    private final class Guarded implements InvocationHandler {
        private final Object target;
        /** The object that returned this one; null for the connection. */
        private final Guarded parent;
        /** The text of a prepared statement; otherwise null. */
        private final String prepared;
        private Object proxy;

        Guarded(Object target, Guarded parent, String prepared) {
            this.target = target;
            this.parent = parent;
            this.prepared = prepared;
        }

        <T> T as(Class<T> type) {
            proxy = Proxy.newProxyInstance(getClass().getClassLoader(), new Class<?>[] {type}, this);
            return type.cast(proxy);
        }

        @Override
        public Object invoke(Object self, Method method, Object[] arguments) throws Throwable {
            String name = method.getName();
            if (name.equals("equals")) {
                return self == arguments[0];
            } else if (name.equals("getConnection")) {
                return lent;
            } else if (name.equals("close") && parent == null) {
                onClose.run();
                return null;
            } else if (isOver && name.equals("isClosed")) {
                return true;
            } else if (isOver && !name.equals("close") && method.getDeclaringClass() != Object.class) {
                throw new SQLException("the database transaction of this connection is over");
            }
            String sql = arguments != null && arguments[0] instanceof String text ? text : prepared;
            admit(name, arguments, sql);
            return guard(call(method, arguments), method.getReturnType(), PREPARE.contains(name) ? sql : null);
        }

        private void admit(String name, Object[] arguments, String sql) throws SQLException {
            if (FORBIDDEN.contains(name) || (name.equals("rollback") && arguments == null)) {
                throw new ForbiddenJdbcCallException(name);
            } else if (name.equals("rollback") && !savepoints.contains(arguments[0])) {
                throw new ForbiddenJdbcCallException(name,
                    "rollback is refused: the savepoint does not belong to the transaction that is being applied");
            } else if (sql != null && (EXECUTE.contains(name) || name.equals("addBatch"))) {
                check("check", sql);
            } else if (sql != null && PREPARE.contains(name)) {
                check("check_prepared", sql);
            } else if (name.equals("executeBatch") || name.equals("executeLargeBatch")) {
                // Its statements were checked when they were added, but an error may have ended the transaction since.
                check("check", "");
            }
        }

        private Object call(Method method, Object[] arguments) throws Throwable {
            String name = method.getName();
            try {
                Object result = method.invoke(target, arguments);
                if (name.equals("setSavepoint")) {
                    savepoints.add(result);
                } else if (name.equals("rollback")) {
                    lastFailure = null;
                    operation.ask("rolled_back_to_savepoint");
                }
                return result;
            } catch (InvocationTargetException thrown) {
                if (thrown.getCause() instanceof SQLException failure
                    && (EXECUTE.contains(name) || RUN_SQL.contains(name))) {
                    report(failure);
                }
                throw thrown.getCause();
            }
        }

        private Object guard(Object result, Class<?> type, String sql) {
            if (result == null || !type.isInterface()) {
                return result;
            }
            // Hibernate finds a statement again by ResultSet.getStatement.
            if (parent != null && result == parent.target && type.isInstance(parent.proxy)) {
                return parent.proxy;
            }
            boolean leadsBack = LEAD_BACK.stream().anyMatch(one -> one.isAssignableFrom(type));
            return leadsBack ? new Guarded(result, this, sql).as(type) : result;
        }
    }
}
