package waltz.spring;

import java.lang.reflect.InvocationTargetException;
import java.lang.reflect.Method;
import java.lang.reflect.Modifier;
import java.util.Arrays;
import java.util.HashSet;
import java.util.List;
import java.util.Map;
import java.util.Set;
import org.springframework.aop.framework.AopProxyUtils;
import org.springframework.aop.support.AopUtils;
import org.springframework.core.annotation.AnnotatedElementUtils;
import org.springframework.scheduling.annotation.Async;
import org.springframework.util.ReflectionUtils;
import waltz.client.Exhaustion;
import waltz.client.ExhaustionHandler;
import waltz.client.Job;
import waltz.client.JobHandler;
import waltz.client.Transaction;
import waltz.client.TransactionBuilder;

/** Calls a {@link WaltzWorker} method through its bean's proxies. */
final class WorkerMethod implements JobHandler {
    private static final Set<Class<?>> PARAMETERS = Set.of(Job.class, Transaction.class, TransactionBuilder.class);

    private final Object bean;
    private final Method invocable;
    private final List<Class<?>> parameters;

    /** Throws {@link IllegalArgumentException} if the method can't be a handler. */
    WorkerMethod(Object bean, Method method) {
        this(bean, method, false);
    }

    private WorkerMethod(Object bean, Method method, boolean endsExhausted) {
        this.bean = bean;
        this.parameters = List.of(method.getParameterTypes());
        int modifiers = method.getModifiers();
        List<Class<?>> usual = parameters.stream().filter(type -> !endsExhausted || type != Exhaustion.class).toList();
        if (!PARAMETERS.containsAll(usual) || new HashSet<>(parameters).size() < parameters.size()) {
            throw new IllegalArgumentException("it may take only a Job, a Transaction and a TransactionBuilder, each "
                + "at most once, but takes " + parameters.stream().map(Class::getSimpleName).toList());
        } else if (method.getReturnType() != void.class) {
            throw new IllegalArgumentException("it must return void, because a return value would be dropped. To "
                + "append a result, take a TransactionBuilder");
        } else if (AnnotatedElementUtils.hasAnnotation(method, Async.class)
            || AnnotatedElementUtils.hasAnnotation(AopProxyUtils.ultimateTargetClass(bean), Async.class)) {
            throw new IllegalArgumentException("it is @Async, so its job would complete before it has run. Remove "
                + "that annotation, and set the worker's concurrency");
        } else if (Modifier.isStatic(modifiers)
            || (AopUtils.isCglibProxy(bean) && (Modifier.isFinal(modifiers) || Modifier.isPrivate(modifiers)))) {
            throw new IllegalArgumentException("it must not be static, nor private or final in a bean that has a "
                + "proxy, because the call would bypass the bean");
        }
        try {
            this.invocable = AopUtils.selectInvocableMethod(method, bean.getClass());
        } catch (IllegalStateException notInInterface) {
            throw new IllegalArgumentException(notInInterface.getMessage(), notInInterface);
        }
        ReflectionUtils.makeAccessible(invocable);
    }

    /** Finds the method of the same bean that ends exhausted jobs. */
    ExhaustionHandler sibling(String name) {
        Method[] all = ReflectionUtils.getUniqueDeclaredMethods(
            AopProxyUtils.ultimateTargetClass(bean), ReflectionUtils.USER_DECLARED_METHODS);
        List<Method> named = Arrays.stream(all).filter(method -> method.getName().equals(name)).toList();
        if (named.size() != 1) {
            throw new IllegalArgumentException("the bean has " + named.size() + " methods of that name, and needs one");
        }
        return new WorkerMethod(bean, named.get(0), true)::invoke;
    }

    @Override
    public void handle(Job job, TransactionBuilder result) throws Exception {
        invoke(job, null, result);
    }

    private void invoke(Job job, Exhaustion exhaustion, TransactionBuilder result) throws Exception {
        Map<Class<?>, Object> arguments =
            Map.of(Job.class, job, Transaction.class, job.transaction(), TransactionBuilder.class, result);
        try {
            invocable.invoke(bean, parameters.stream().map(type -> arguments.getOrDefault(type, exhaustion)).toArray());
        } catch (InvocationTargetException thrown) {
            ReflectionUtils.rethrowException(thrown.getCause());
        }
    }
}
