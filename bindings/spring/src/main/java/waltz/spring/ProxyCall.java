package waltz.spring;

import java.lang.reflect.InvocationHandler;
import java.lang.reflect.InvocationTargetException;
import java.lang.reflect.Method;
import java.lang.reflect.Proxy;

/** A call that a proxy has received, and can forward or repeat. */
record ProxyCall(Method method, Object[] arguments) {
    static <T> T proxy(Class<T> type, InvocationHandler handler) {
        return type.cast(Proxy.newProxyInstance(ProxyCall.class.getClassLoader(), new Class<?>[] {type}, handler));
    }

    Object on(Object target) throws Throwable {
        try {
            return method.invoke(target, arguments);
        } catch (InvocationTargetException thrown) {
            throw thrown.getCause();
        }
    }

    /** The first argument if it is a text, or else null. */
    String sql() {
        return arguments != null && arguments[0] instanceof String text ? text : null;
    }
}
