package waltz.spring;

import java.lang.reflect.Modifier;
import java.sql.Connection;
import java.util.Set;
import javax.sql.DataSource;
import org.aopalliance.intercept.MethodInterceptor;
import org.aopalliance.intercept.MethodInvocation;
import org.springframework.aop.framework.ProxyFactory;
import org.springframework.beans.factory.config.BeanPostProcessor;
import org.springframework.transaction.IllegalTransactionStateException;

/**
 * Puts a proxy of the same class around every {@link DataSource} bean. Within a {@link JoinedTransaction} the proxy
 * hands out that transaction's connection, so no code on the thread can write through another one. Elsewhere it
 * returns the pool's connections unchanged.
 */
final class GuardedDataSources implements BeanPostProcessor {
    private final Set<String> unguarded;

    GuardedDataSources(Set<String> unguarded) {
        this.unguarded = unguarded;
    }

    @Override
    public Object postProcessAfterInitialization(Object bean, String beanName) {
        if (!(bean instanceof DataSource)) {
            return bean;
        }
        ProxyFactory factory = new ProxyFactory(bean);
        // The application may inject the pool by its class.
        int modifiers = bean.getClass().getModifiers();
        factory.setProxyTargetClass(Modifier.isPublic(modifiers) && !Modifier.isFinal(modifiers));
        factory.addAdvice((MethodInterceptor) call -> intercept(call, beanName));
        return factory.getProxy();
    }

    private Object intercept(MethodInvocation call, String beanName) throws Throwable {
        if (!call.getMethod().getName().equals("getConnection")) {
            return call.proceed();
        }
        JoinedTransaction joined = JoinedTransaction.current();
        if (joined == null) {
            return BorrowedConnections.add(beanName, (Connection) call.proceed());
        } else if (joined.dataSourceName().equals(beanName)) {
            return joined.connection();
        } else if (joined.isSnapshot() || unguarded.contains(beanName)) {
            return call.proceed();
        }
        throw new IllegalTransactionStateException("apply uses the DataSource '" + beanName + "', but the mark moves "
            + "in a transaction of '" + joined.dataSourceName() + "', so a retry would repeat its writes. If apply "
            + "only reads there, add it to waltz.database.unguarded-data-sources");
    }
}
