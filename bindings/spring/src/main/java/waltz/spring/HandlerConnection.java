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
import java.util.stream.Stream;
import org.springframework.jdbc.support.JdbcUtils;

/**
 * A connection in a {@link HandlerScope}. It reads the snapshot until the handler writes, and then stands for an
 * ordinary connection of the pool, which gets the settings that were made so far.
 */
final class HandlerConnection implements InvocationHandler {
    final Connection proxy = ProxyCall.proxy(Connection.class, this);

    private final HandlerScope scope;
    private final Connection snapshot;
    private final Map<String, ProxyCall> settings = new LinkedHashMap<>();
    private final Set<MovableStatement> statements = new HashSet<>();
    /** Statements such as SET that ran in the snapshot. Each is a call that creates it, and the calls on it. */
    private final List<List<ProxyCall>> sessionChanges = new ArrayList<>();
    /** Null until it is needed, and after {@link #returnIfIdle}. */
    private Connection pooled;
    private boolean hasUncommittedWork;
    private boolean hasSessionState;
    private boolean isClosed;

    HandlerConnection(HandlerScope scope, Connection snapshot) {
        this.scope = scope;
        this.snapshot = snapshot;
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
        ProxyCall call = new ProxyCall(method, arguments);
        return switch (method.getName()) {
            case "equals" -> self == arguments[0];
            case "hashCode" -> System.identityHashCode(self);
            case "toString" -> snapshot.toString();
            case "close" -> close();
            case "isClosed" -> isClosed;
            default -> isClosed ? call.on(snapshot) : use(method.getName(), call);
        };
    }

    private Object use(String name, ProxyCall call) throws Throwable {
        return switch (name) {
            case "createStatement", "prepareStatement", "prepareCall" ->
                ProxyCall.proxy(call.method().getReturnType(), new MovableStatement(call));
            case "getAutoCommit" -> pooled == null ? flag("setAutoCommit", true) : call.on(pooled);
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

    private Object ifBorrowed(ProxyCall call) throws Throwable {
        return pooled == null ? null : call.on(pooled);
    }

    private Object outsideSnapshot(ProxyCall call) throws Throwable {
        scope.leaveSnapshot();
        return call.on(target());
    }

    private Connection targetOf(String sql) throws Throwable {
        if (sql != null && !isClosed) {
            if (!SqlText.isRead(sql)) {
                scope.beforeWrite();
            }
            hasSessionState |= SqlText.changesSession(sql);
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
                repeatSettings();
            } catch (SQLException | RuntimeException error) {
                close();
                throw error;
            }
        }
        hasUncommittedWork = !pooled.getAutoCommit();
        return pooled;
    }

    private void repeatSettings() throws Throwable {
        for (ProxyCall setting : settings.values()) {
            setting.on(pooled);
        }
        for (List<ProxyCall> calls : sessionChanges) {
            try (Statement statement = (Statement) calls.get(0).on(pooled)) {
                for (ProxyCall call : calls.subList(1, calls.size())) {
                    call.on(statement);
                }
            }
        }
    }

    /** A statement that is created again on the pool's connection if it is executed after the snapshot was left. */
    private final class MovableStatement implements InvocationHandler {
        private final ProxyCall creation;
        /** The parameters and options that were set while it belonged to the snapshot. */
        private final List<ProxyCall> preparation = new ArrayList<>();
        private Connection owner;
        private Statement statement;
        private boolean hasRun;

        MovableStatement(ProxyCall creation) throws Throwable {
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
                default -> use(method.getName(), new ProxyCall(method, arguments));
            };
        }

        private Object use(String name, ProxyCall call) throws Throwable {
            boolean executes = name.startsWith("execute") || name.equals("addBatch");
            if (name.equals("close")) {
                statements.remove(this);
            } else if (statements.contains(this) && (executes || name.startsWith("set") || name.startsWith("clear"))) {
                hasRun &= !executes;
                moveTo(targetOf(executes ? call.sql() : null));
                hasRun |= executes;
                if (owner == snapshot && name.startsWith("execute")) {
                    return executeInSnapshot(call);
                } else if (owner == snapshot) {
                    preparation.add(call);
                }
            }
            return call.on(statement);
        }

        private Object executeInSnapshot(ProxyCall call) throws Throwable {
            Object result;
            try {
                result = call.on(statement);
            } catch (SQLException error) {
                scope.onSnapshotError();
                throw error;
            }
            String sql = call.sql() == null ? creation.sql() : call.sql();
            if (hasSessionState && sql != null && SqlText.changesSession(sql)) {
                sessionChanges.add(
                    Stream.of(List.of(creation), preparation, List.of(call)).flatMap(List::stream).toList());
            }
            return result;
        }

        private void moveTo(Connection target) throws Throwable {
            if (target != owner) {
                JdbcUtils.closeStatement(statement);
                statement = (Statement) creation.on(target);
                owner = target;
                for (ProxyCall call : preparation) {
                    call.on(statement);
                }
            }
        }
    }
}
