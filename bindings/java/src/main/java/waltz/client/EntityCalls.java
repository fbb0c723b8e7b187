package waltz.client;

import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.Objects;
import java.util.concurrent.atomic.AtomicLong;
import java.util.function.Function;
import java.util.function.Predicate;

/** Makes a client's calls on entities of all types. Its first type creates the native object and the thread. */
final class EntityCalls {
    private final Handle client;
    private final Threads threads;
    private final Deadlocks deadlocks;
    private final Tracing tracing;
    /** Numbers the types and the decisions. */
    private final AtomicLong numbers = new AtomicLong();
    /** Null until a type is opened. */
    private volatile EntityWorker worker;

    EntityCalls(Handle client, Threads threads, Deadlocks deadlocks, Tracing tracing) {
        this.client = client;
        this.threads = threads;
        this.deadlocks = deadlocks;
        this.tracing = tracing;
    }

    /** Opens a type, and returns the number by which calls and tasks refer to it. */
    long open(EntityType<?, ?> type, int partitions) {
        Integer capacity = type.capacity().isPresent() ? type.capacity().getAsInt() : null;
        EntityType.Snapshots<?> snapshots = type.snapshots().orElse(null);
        byte[] code = snapshots != null && snapshots.serializer() instanceof TypedEntity.States<?> states
            && states.servesOnlyThisCode() ? states.code(type.changes()) : null;
        Integer version = snapshots == null || code != null ? null : snapshots.version();
        long number = numbers.incrementAndGet();
        Home home = Home.usedBy(type);
        start().open(number, type,
            Request.of("open", number, type.kind(), partitions, capacity, version, code, home.form, home.text));
        return number;
    }

    private synchronized EntityWorker start() {
        if (worker == null) {
            EntityWorker started = new EntityWorker((Handle) client.ask("entities"));
            threads.beside("waltz-entities", started);
            worker = started;
        }
        return worker;
    }

    /** Runs a decision, and appends its changes. The request may be null. */
    <T> T decide(List<? extends EntityRef<?, ?>> entities, NamedRequest<? super T> request,
        Function<EntityContext, T> decision) {
        Long job = jobOf(entities);
        if (job == null) {
            deadlocks.checkOutsideTrial();
        }
        return run(entities, job, request, decision);
    }

    /** Unlike a decision, a read is allowed in a trial. */
    <S> S read(EntityRef<S, ?> entity) {
        List<EntityRef<S, ?>> entities = List.of(entity);
        return run(entities, entity.handle.job, null, context -> context.state(entity));
    }

    /** Waits until the entity's state meets a condition, and returns that state. */
    <S> S awaitState(EntityRef<S, ?> entity, Predicate<? super S> condition, Duration timeout) {
        EntityCall<S> call = new EntityCall<>(List.of(entity), null, context -> {
            S state = context.state(entity);
            return condition.test(state) ? state : null;
        }, true);
        Long number = numbers.incrementAndGet();
        Entities<S, ?> handle = entity.handle;
        worker.calls.put(number, call);
        try {
            String home = handle.type.home(entity.key());
            await(entity, Request.of("wait_until", handle.number, entity.key(), home, number, timeout, handle.job));
        } finally {
            worker.calls.remove(number);
        }
        return call.result();
    }

    /** Makes a call that appends a change of one entity. */
    void append(EntityRef<?, ?> entity, Request call) {
        deadlocks.checkOutsideTrial();
        checkMayWait(entity);
        awaitOutcome(List.of(entity), call);
    }

    /** Makes a call that waits for one entity, and appends nothing. */
    void await(EntityRef<?, ?> entity, Request call) {
        checkMayWait(entity);
        ask(call);
    }

    Object ask(Request call) {
        return worker.entities.ask(call);
    }

    /** Returns the job that any of the entities belongs to, or null. */
    private static Long jobOf(List<? extends EntityRef<?, ?>> entities) {
        Long job = null;
        for (EntityRef<?, ?> entity : entities) {
            Long its = entity.handle.job;
            if (its != null && job != null && !its.equals(job)) {
                throw new IllegalArgumentException("the entities " + entities + " come from handles of different "
                    + "jobs, but a decision commits with one job; pass the same job to within");
            }
            job = its == null ? job : its;
        }
        return job;
    }

    private <T> T run(List<? extends EntityRef<?, ?>> entities, Long job, NamedRequest<? super T> request,
        Function<EntityContext, T> decision) {
        if (entities.isEmpty()) {
            throw new IllegalArgumentException("a decision needs at least one entity");
        }
        List<List<?>> keys = new ArrayList<>(entities.size());
        Duration timeout = null;
        for (EntityRef<?, ?> entity : entities) {
            Entities<?, ?> handle = entity.handle;
            if (handle.calls != this) {
                throw new IllegalArgumentException("the entity " + entity + " comes from a handle of another client; "
                    + "get all handles of a decision from the client that makes it");
            }
            checkMayWait(entity);
            keys.add(List.of(handle.number, entity.key(), Objects.requireNonNull(handle.type.home(entity.key()),
                "the home of a key")));
            if (handle.timeout != null && (timeout == null || handle.timeout.compareTo(timeout) < 0)) {
                timeout = handle.timeout;
            }
        }
        EntityCall<T> call = new EntityCall<>(entities, request, decision, false);
        Long number = numbers.incrementAndGet();
        Request asked = new Request("decide", 128 + 64 * keys.size()).putNumber(number).put(keys).put(job).put(timeout)
            .put(request == null ? null : request.name).put(request == null ? null : request.fingerprint)
            .put(RunningJobs.handled()).put(tracing.capture());
        worker.calls.put(number, call);
        try {
            if (awaitOutcome(entities, asked) instanceof List<?> earlier) {
                throw new RepeatedException((Long) earlier.get(0), (String) earlier.get(1));
            }
        } catch (IllegalArgumentException refusal) {
            throw call.withCause(refusal);
        } finally {
            worker.calls.remove(number);
        }
        return call.result();
    }

    private void checkMayWait(EntityRef<?, ?> entity) {
        if (!Threads.isOwn()) {
            return;
        }
        if (Threads.currentDuty() instanceof EntityWorker) {
            throw new IllegalStateException(
                "an entity's code cannot wait for entities; read them first, or pass them all to WaltzClient.decide");
        }
        int partition = entity.handle.partition(entity.key());
        if (deadlocks.applies(partition)) {
            throw Deadlocks.inCallback(partition, ". Nothing was appended");
        }
    }

    private Object awaitOutcome(List<? extends EntityRef<?, ?>> entities, Request call) {
        try {
            return ask(call);
        } catch (WaltzClientRuntimeException error) {
            if (error.getCause() instanceof InterruptedException) {
                throw new InDoubtException("interrupted; changes of " + entities + " may still be committed", null);
            }
            throw error;
        }
    }
}
