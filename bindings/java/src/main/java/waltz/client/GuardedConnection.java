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
import java.util.Set;
import java.util.regex.Matcher;

/** Lends a connection to the application, and refuses whatever would end or change its transaction. */
final class GuardedConnection {
    private static final Set<String> FORBIDDEN =
        Set.of("commit", "abort", "setAutoCommit", "setReadOnly", "setCatalog", "setTransactionIsolation", "unwrap");
    private static final Set<String> TAKE_SQL = Set.of("prepareStatement", "prepareCall", "addBatch",
        "execute", "executeQuery", "executeUpdate", "executeLargeUpdate");
    /** These know their connection. */
    private static final Set<Class<?>> LEAD_BACK = Set.of(Statement.class, DatabaseMetaData.class, ResultSet.class);

    private final Dialect dialect;
    private final Closer closer;
    private final Connection lent;
    private volatile boolean isOver;

    /** What the application's {@code close} does. */
    interface Closer {
        void close() throws SQLException;
    }

    GuardedConnection(Connection connection, Dialect dialect, Closer closer) {
        this.dialect = dialect;
        this.closer = closer;
        this.lent = guard(Connection.class, connection);
    }

    Connection lent() {
        return lent;
    }

    /** The connection is no longer the application's. */
    void end() {
        isOver = true;
    }

    private <T> T guard(Class<T> type, Object target) {
        InvocationHandler handler = (proxy, method, arguments) -> switch (method.getName()) {
            case "equals" -> proxy == arguments[0];
            case "getConnection" -> lent;
            default -> invoke(target, method, arguments);
        };
        return type.cast(Proxy.newProxyInstance(getClass().getClassLoader(), new Class<?>[] {type}, handler));
    }

    private Object invoke(Object target, Method method, Object[] arguments) throws Throwable {
        String name = method.getName();
        if (name.equals("close") && target instanceof Connection) {
            closer.close();
            return null;
        }
        if (isOver && !name.equals("close") && method.getDeclaringClass() != Object.class) {
            throw new SQLException("the database transaction of this connection is over");
        }
        if (FORBIDDEN.contains(name) || (name.equals("rollback") && arguments == null)) {
            throw new AbstractClientCallbacksForJDBC.ForbiddenJdbcCallException(name);
        }
        if (TAKE_SQL.contains(name) && arguments != null && arguments[0] instanceof String sql) {
            Matcher refused = dialect.refused().matcher(sql);
            if (refused.lookingAt()) {
                throw new AbstractClientCallbacksForJDBC.ForbiddenJdbcCallException(refused.group(1));
            }
        }
        try {
            Object result = method.invoke(target, arguments);
            Class<?> type = method.getReturnType();
            boolean leadsBack = LEAD_BACK.stream().anyMatch(one -> one.isAssignableFrom(type));
            return leadsBack && result != null ? guard(type, result) : result;
        } catch (InvocationTargetException error) {
            throw error.getCause();
        }
    }
}
