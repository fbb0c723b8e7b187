package waltz.spring;

import java.lang.reflect.InvocationHandler;
import java.lang.reflect.Method;
import java.lang.reflect.Proxy;
import java.util.Map;
import org.springframework.beans.factory.FactoryBean;
import org.springframework.util.ClassUtils;

/**
 * Reports {@link WaltzHealth} to the Actuator of Spring Boot 3.5. That has its health types in another package of the
 * same artifact, so one build can't compile against both.
 */
final class Boot3HealthIndicator implements FactoryBean<Object> {
    static final String TYPE = "org.springframework.boot.actuate.health.HealthIndicator";

    private final WaltzLifecycle lifecycle;
    private final Class<?> type = ClassUtils.resolveClassName(TYPE, getClass().getClassLoader());

    Boot3HealthIndicator(WaltzLifecycle lifecycle) {
        this.lifecycle = lifecycle;
    }

    @Override
    public Class<?> getObjectType() {
        return type;
    }

    @Override
    public Object getObject() {
        return Proxy.newProxyInstance(type.getClassLoader(), new Class<?>[] {type}, this::invoke);
    }

    private Object invoke(Object self, Method method, Object[] arguments) throws Throwable {
        return switch (method.getName()) {
            case "health" -> health(method.getReturnType());
            case "equals" -> self == arguments[0];
            case "hashCode" -> System.identityHashCode(self);
            case "toString" -> "the health indicator of Waltz";
            default -> InvocationHandler.invokeDefault(self, method, arguments);
        };
    }

    private Object health(Class<?> healthType) throws ReflectiveOperationException {
        WaltzHealth health = WaltzHealth.of(lifecycle);
        Object builder = healthType.getMethod("status", String.class).invoke(null, health.status());
        builder.getClass().getMethod("withDetails", Map.class).invoke(builder, health.details());
        return builder.getClass().getMethod("build").invoke(builder);
    }
}
