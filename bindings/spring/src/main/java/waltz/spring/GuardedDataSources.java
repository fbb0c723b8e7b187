package waltz.spring;

import java.lang.reflect.Method;
import java.lang.reflect.Modifier;
import java.sql.Connection;
import java.util.Arrays;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.concurrent.ConcurrentHashMap;
import javax.sql.DataSource;
import org.aopalliance.intercept.MethodInterceptor;
import org.aopalliance.intercept.MethodInvocation;
import org.springframework.aop.ProxyMethodInvocation;
import org.springframework.aop.framework.ProxyFactory;
import org.springframework.beans.factory.DisposableBean;
import org.springframework.beans.factory.config.BeanPostProcessor;
import org.springframework.transaction.IllegalTransactionStateException;
import waltz.client.SqlKeyStore;
import waltz.client.WriteGuard;

/**
 * Puts a proxy of the same class around every {@link DataSource} bean. On a thread that has a {@link SharedConnection}
 * the proxy hands that one out, so no code on the thread can write through another one. Elsewhere it returns the
 * pool's connections, behind a {@link WriteGuard} for the log's tables.
 */
final class GuardedDataSources implements BeanPostProcessor, DisposableBean {
    /** These lead to connections too, but not to ones that a shared connection could stand in for. */
    private static final Set<String> OTHER_CONNECTIONS = Set.of("createConnectionBuilder", "getPooledConnection",
        "createPooledConnectionBuilder", "getXAConnection", "createXAConnectionBuilder");
    /** The code that migrates a database, or runs the SQL scripts of the start or of a test. */
    private static final List<String> MIGRATION_TOOLS = List.of("liquibase.", "org.flywaydb.",
        "org.hibernate.tool.schema.", "org.springframework.boot.sql.init.",
        "org.springframework.jdbc.datasource.init.DataSourceInitializer", "org.springframework.test.context.jdbc.");

    private final Set<String> unguarded;
    private final List<String> ownedTables;
    /** By the name of their bean. */
    private final Map<String, KeyStoreConnections> keyStoreConnections = new ConcurrentHashMap<>();

    GuardedDataSources(WaltzProperties.Database properties) {
        this.unguarded = properties.unguardedDataSources();
        this.ownedTables = properties.ownedTables();
    }

    @Override
    public Object postProcessAfterInitialization(Object bean, String beanName) {
        if (!(bean instanceof DataSource pool)) {
            return bean;
        }
        ProxyFactory factory = new ProxyFactory(bean);
        // The application may inject the pool by its class.
        factory.setProxyTargetClass(canGuardSubclassOf(bean.getClass()));
        boolean hasOwnedTables = !ownedTables.isEmpty() && !unguarded.contains(beanName);
        WriteGuard guard = hasOwnedTables ? new WriteGuard(ownedTables, MIGRATION_TOOLS) : null;
        factory.addAdvice((MethodInterceptor) call -> intercept(call, beanName, pool, guard));
        return factory.getProxy();
    }

    @Override
    public void destroy() {
        keyStoreConnections.values().forEach(KeyStoreConnections::close);
    }

    private static boolean canGuardSubclassOf(Class<?> type) {
        return Modifier.isPublic(type.getModifiers()) && !Modifier.isFinal(type.getModifiers())
            && Arrays.stream(type.getMethods()).filter(method -> method.getName().equals("getConnection"))
                .map(Method::getModifiers).noneMatch(Modifier::isFinal);
    }

    /** The guard is null if the data source has no owned tables. */
    private Object intercept(MethodInvocation call, String beanName, DataSource pool, WriteGuard guard)
        throws Throwable {
        String name = call.getMethod().getName();
        if (name.equals("getConnection") || OTHER_CONNECTIONS.contains(name)) {
            return connect(call, beanName, guard);
        } else if ((name.equals("unwrap") || name.equals("isWrapperFor"))
            && call.getArguments()[0] instanceof Class<?> type) {
            Object proxy = ((ProxyMethodInvocation) call).getProxy();
            Object wrapped = null;
            if (type == SqlKeyStore.SeparateConnections.class) {
                wrapped = keyStoreConnections.computeIfAbsent(beanName, key -> new KeyStoreConnections(key, pool));
            } else if (type.isInstance(proxy)
                // Spring Boot casts what it unwraps through a pool's own interface to the pool's class.
                && (pool.getClass().isInstance(proxy) || type.isAssignableFrom(DataSource.class))) {
                wrapped = proxy;
            } else if (type.isInstance(pool)) {
                wrapped = pool;
            }
            if (wrapped != null) {
                return name.equals("unwrap") ? wrapped : Boolean.TRUE;
            }
        }
        return call.proceed();
    }

    private Object connect(MethodInvocation call, String beanName, WriteGuard guard) throws Throwable {
        String name = call.getMethod().getName();
        SharedConnection shared = SharedConnection.current();
        if (shared == null) {
            Object result = protect(call.proceed(), guard);
            return result instanceof Connection connection ? BorrowedConnections.add(beanName, connection) : result;
        } else if (shared.dataSourceName().equals(beanName)) {
            if (OTHER_CONNECTIONS.contains(name)) {
                throw new IllegalTransactionStateException(shared.purpose() + " calls " + name + " of the DataSource '"
                    + beanName + "', which would bypass its database transaction. Use getConnection");
            }
            return shared.scope() == null ? shared.newHandle() : shared.scope().newConnection();
        } else if (shared.purpose() != SharedConnection.Purpose.APPLY || unguarded.contains(beanName)) {
            shared.onOtherConnection();
            return protect(call.proceed(), guard);
        }
        throw new IllegalTransactionStateException("apply uses the DataSource '" + beanName + "', but the mark moves "
            + "in a transaction of '" + shared.dataSourceName() + "', so a retry would repeat its writes. If apply "
            + "only reads there, add it to waltz.database.unguarded-data-sources");
    }

    private static Object protect(Object result, WriteGuard guard) {
        return guard != null && result instanceof Connection connection ? guard.protect(connection) : result;
    }
}
