package waltz.client;

import java.util.Map;
import java.util.function.Supplier;

/** Calls the application's {@link Tracing}, if there is one. Its failures are logged and never fail a transaction. */
final class SafeTracing implements Tracing {
    static final Scope NO_SCOPE = () -> { };

    /** Null if the application has installed none. */
    private final Tracing hook;

    SafeTracing(Tracing hook) {
        this.hook = hook;
    }

    @Override
    public Map<String, String> capture() {
        return hook == null ? Map.of() : call(() -> Map.copyOf(hook.capture()), Map.of());
    }

    @Override
    public Scope activate(Map<String, String> labels) {
        return labels.isEmpty() ? NO_SCOPE : open(() -> hook.activate(labels));
    }

    @Override
    public Scope activate(Transaction transaction) {
        return hook == null ? NO_SCOPE : open(() -> hook.activate(transaction));
    }

    @Override
    public Scope activate(String worker, Job job) {
        return hook == null ? NO_SCOPE : open(() -> hook.activate(worker, job));
    }

    @Override
    public Scope startDecision() {
        return hook == null ? NO_SCOPE : open(hook::startDecision);
    }

    private static Scope open(Supplier<Scope> activation) {
        Scope scope = call(activation, null);
        return scope == null ? NO_SCOPE : new SafeScope(scope);
    }

    private static <T> T call(Supplier<T> method, T otherwise) {
        try {
            return method.get();
        } catch (Throwable error) {
            Threads.LOG.log(System.Logger.Level.WARNING, "the tracing hook failed; the trace is interrupted", error);
            return otherwise;
        }
    }

    private record SafeScope(Scope scope) implements Scope {
        @Override
        public void fail(Throwable error) {
            Threads.tell(() -> scope.fail(error));
        }

        @Override
        public void close() {
            Threads.tell(scope::close);
        }
    }
}
