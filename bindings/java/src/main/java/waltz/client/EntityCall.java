package waltz.client;

import java.util.Arrays;
import java.util.List;
import java.util.function.Function;

/** A decision on entities that is in flight, and the result of its latest run. */
final class EntityCall<T> {
    private final List<? extends EntityRef<?, ?>> entities;
    /** Null if the call has no request name. */
    private final NamedRequest<? super T> request;
    private final Function<EntityContext, T> decision;
    /** Whether the decision is a condition, which waits for as long as its value is null. */
    private final boolean isCondition;
    /** The latest run. Only the thread for entities uses it. */
    private EntityContext context;
    private volatile T value;
    private volatile Throwable error;
    /** What {@code apply} or the serializer has thrown for the changes of the latest run, or null. */
    private volatile Throwable rejection;

    EntityCall(List<? extends EntityRef<?, ?>> entities, NamedRequest<? super T> request,
        Function<EntityContext, T> decision, boolean isCondition) {
        this.entities = entities;
        this.request = request;
        this.decision = decision;
        this.isCondition = isCondition;
    }

    /** Runs the decision on copies of the states, and returns the answer to the task "decide". */
    List<?> run(List<Object> states, Attachments attachments) {
        rejection = null;
        error = null;
        try {
            context = new EntityContext(entities, states, attachments);
            value = decision.apply(context);
            if (isCondition) {
                return Arrays.asList(List.of(), null, value == null);
            }
            List<List<byte[]>> changes = context.proposal();
            if (changes == null) {
                return null;
            }
            String answer = request == null ? null : request.encode(value);
            attachments.send();
            return Arrays.asList(changes, answer, false);
        } catch (Throwable thrown) {
            error = thrown;
            return null;
        } finally {
            attachments.end();
        }
    }

    /** See {@link EntityContext#takeDecoded}. */
    Object takeDecoded(long type, byte[] json) {
        return context.takeDecoded(type, json);
    }

    void reject(Throwable cause) {
        rejection = cause;
    }

    /** Returns the native library's refusal, with the exception that has rejected the changes as its cause. */
    IllegalArgumentException withCause(IllegalArgumentException refusal) {
        Throwable cause = rejection;
        return cause == null ? refusal : new IllegalArgumentException(refusal.getMessage(), cause);
    }

    T result() {
        if (error != null) {
            throw Throwables.rethrow("the decision failed: ", error);
        }
        return value;
    }
}
