package waltz.spring;

import java.lang.reflect.InvocationHandler;
import java.lang.reflect.Method;
import java.sql.Connection;
import java.sql.SQLException;
import java.sql.Statement;
import java.util.ArrayList;
import java.util.HashSet;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.Set;
import org.springframework.jdbc.support.JdbcUtils;

/**
 * A connection in a {@link HandlerScope}. It reads the snapshot until the handler writes, and then stands for an
 * ordinary connection of the pool, which gets the settings that were made so far.
 */
final class HandlerConnection implements InvocationHandler {
    final Connection proxy = JdbcCall.proxy(Connection.class, this);

    private final HandlerScope scope;
    private final Connection snapshot;
    private final Map<String, JdbcCall> settings = new LinkedHashMap<>();
    private final Set<MovableStatement> statements = new HashSet<>();
    /** Null until it is needed, and after {@link #returnIfIdle}. */
    private Connection pooled;
    private boolean hasUncommittedWork;
    private boolean hasSessionState;
    private boolean isClosed;

    HandlerConnection(HandlerScope scope, Connection snapshot) {
        this.scope = scope;
        this.snapshot = snapshot;
    }

    private boolean isInTransaction() {
        return !flag("setAutoCommit", true);
    }

    /** Whether the handler may still be iterating over rows of the snapshot. */
    boolean readsSnapshot() {
        return statements.stream().anyMatch(one -> one.owner == snapshot && one.hasRun);
    }

    /** Spring and Hibernate keep connections between statements. A handler must not hold several of the pool's. */
    void returnIfIdle() {
        if (statements.isEmpty() && !hasUncommittedWork && !hasSessionState) {
            JdbcUtils.closeConnection(pooled);
            pooled = null;
        }
    }

    Void close() {
        isClosed = true;
        scope.forget(this);
        JdbcUtils.closeConnection(snapshot);
        JdbcUtils.closeConnection(pooled);
        pooled = null;
        return null;
    }

    @Override
    public Object invoke(Object self, Method method, Object[] arguments) throws Throwable {
        JdbcCall call = new JdbcCall(method, arguments);
        return switch (method.getName()) {
            case "equals" -> self == arguments[0];
            case "hashCode" -> System.identityHashCode(self);
            case "toString" -> snapshot.toString();
            case "close" -> close();
            case "isClosed" -> isClosed;
            default -> isClosed ? call.on(snapshot) : use(method.getName(), call);
        };
    }

    private Object use(String name, JdbcCall call) throws Throwable {
        return switch (name) {
            case "createStatement", "prepareStatement", "prepareCall" ->
                JdbcCall.proxy(call.method().getReturnType(), new MovableStatement(call));
            case "getAutoCommit" -> pooled == null ? !isInTransaction() : call.on(pooled);
            case "isReadOnly" -> pooled == null ? flag("setReadOnly", false) : call.on(pooled);
            case "getWarnings", "clearWarnings" -> ifBorrowed(call);
            case "unwrap" -> ((Class<?>) call.arguments()[0]).isInstance(proxy) ? proxy : outsideSnapshot(call);
            case "getTransactionIsolation", "setSavepoint" -> outsideSnapshot(call);
            case "commit", "rollback" -> {
                ifBorrowed(call);
                hasUncommittedWork &= call.arguments() != null;
                yield null;
            }
            case "setAutoCommit", "setReadOnly" -> {
                settings.put(name, call);
                yield ifBorrowed(call);
            }
            default -> {
                if (!name.startsWith("set")) {
                    yield call.on(target());
                }
                settings.put(name, call);
                yield outsideSnapshot(call);
            }
        };
    }

    private boolean flag(String setter, boolean initial) {
        return settings.containsKey(setter) ? (Boolean) settings.get(setter).arguments()[0] : initial;
    }

    private Object ifBorrowed(JdbcCall call) throws Throwable {
        return pooled == null ? null : call.on(pooled);
    }

    private Object outsideSnapshot(JdbcCall call) throws Throwable {
        scope.leaveSnapshot();
        return call.on(target());
    }

    private Connection targetOf(String sql) throws Throwable {
        if (sql != null && !isClosed) {
            boolean changesSession = SqlText.changesSession(sql);
            if (!SqlText.isRead(sql) || (changesSession && isInTransaction())) {
                scope.beforeWrite(sql);
            }
            hasSessionState |= changesSession && scope.hasLeftSnapshot();
        }
        return target();
    }

    private Connection target() throws Throwable {
        if (isClosed || !scope.hasLeftSnapshot()) {
            return snapshot;
        }
        if (pooled == null) {
            pooled = scope.borrow();
            try {
                for (JdbcCall setting : settings.values()) {
                    setting.on(pooled);
                }
            } catch (SQLException | RuntimeException error) {
                close();
                throw error;
            }
        }
        hasUncommittedWork = !pooled.getAutoCommit();
        return pooled;
    }

    /** A statement that is created again on the pool's connection if it is executed after the snapshot was left. */
    private final class MovableStatement implements InvocationHandler {
        private final JdbcCall creation;
        /** The parameters and options that were set while it belonged to the snapshot. */
        private final List<JdbcCall> preparation = new ArrayList<>();
        private Connection owner;
        private Statement statement;
        private boolean hasRun;

        MovableStatement(JdbcCall creation) throws Throwable {
            this.creation = creation;
            moveTo(targetOf(creation.sql()));
            statements.add(this);
        }

        @Override
        public Object invoke(Object self, Method method, Object[] arguments) throws Throwable {
            return switch (method.getName()) {
                case "equals" -> self == arguments[0];
                case "hashCode" -> System.identityHashCode(self);
                case "getConnection" -> proxy;
                default -> use(method.getName(), new JdbcCall(method, arguments));
            };
        }

        private Object use(String name, JdbcCall call) throws Throwable {
            boolean executes = name.startsWith("execute") || name.equals("addBatch");
            if (name.equals("close")) {
                statements.remove(this);
            } else if (statements.contains(this) && (executes || name.startsWith("set") || name.startsWith("clear"))) {
                hasRun &= !executes;
                moveTo(targetOf(executes ? call.sql() : null));
                hasRun |= executes;
                if (owner == snapshot && !name.startsWith("execute")) {
                    preparation.add(call);
                }
            }
            return call.on(statement);
        }

        private void moveTo(Connection target) throws Throwable {
            if (target != owner) {
                JdbcUtils.closeStatement(statement);
                statement = (Statement) creation.on(target);
                owner = target;
                for (JdbcCall call : preparation) {
                    call.on(statement);
                }
            }
        }
    }
}
