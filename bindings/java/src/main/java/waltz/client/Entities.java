package waltz.client;

import java.time.Duration;
import java.util.ArrayList;
import java.util.Collections;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.TreeMap;
import java.util.function.BiFunction;
import java.util.function.Function;
import java.util.function.Predicate;

/**
 * Reads and changes the entities of one type. It is created by {@link WaltzClient#entities}, and has a cache until
 * the client closes. Any number of platform or virtual threads may share it. {@link WaltzClient#decide} changes
 * entities of several types.
 *
 * <p>Calls block. An interrupt ends a call with an {@link InDoubtException}, because its changes may still commit.
 *
 * @param <S> the state
 * @param <C> the changes
 */
public final class Entities<S, C> {
    final EntityCalls calls;
    final EntityType<S, C> type;
    /** The number of this type in the native library's calls and tasks. */
    final long number;
    /** The native library's number of the job that the decisions belong to, or null. */
    final Long job;
    /** Null if calls have no timeout. */
    final Duration timeout;
    private final int partitions;

    Entities(EntityCalls calls, EntityType<S, C> type, int partitions) {
        this.calls = calls;
        this.type = type;
        this.partitions = partitions;
        number = calls.open(type, partitions);
        job = null;
        timeout = null;
    }

    private Entities(Entities<S, C> shared, Long job, Duration timeout) {
        calls = shared.calls;
        type = shared.type;
        partitions = shared.partitions;
        number = shared.number;
        this.job = job;
        this.timeout = timeout;
    }

    /**
     * Returns a handle whose decisions are committed together with a job's completion, exactly once. They return at
     * once, and count only if the handler returns. If an entity changes before the commit, the job runs again. The
     * entities must be in the job's partition, and a job cannot use an entity again after it has changed it.
     */
    public Entities<S, C> within(Job running) {
        return new Entities<>(this, RunningJobs.handleOf(running).askNumber("number"), timeout);
    }

    /**
     * Returns a handle to the same entities whose decisions, reads and repairs each give up after a timeout. Such a
     * call throws {@link ClientTimeoutException} if it has appended nothing, and otherwise {@link InDoubtException}.
     *
     * @param limit null sets no timeout
     */
    public Entities<S, C> withTimeout(Duration limit) {
        return new Entities<>(this, job, limit);
    }

    /** Returns the partition that stores an entity's history. */
    public int partition(String key) {
        return WaltzClient.partitionOf(type.home(key), partitions);
    }

    /** Returns a reference to an entity for {@link WaltzClient#decide}, with this handle's job and timeout. */
    public EntityRef<S, C> entity(String key) {
        return new EntityRef<>(this, key);
    }

    /**
     * Runs a decision on a copy of the entity's latest state, appends its changes, and returns its value. To decline,
     * the decision returns no changes or throws an exception, which the caller gets. It runs on the client's thread for
     * entities, and again after a conflict, so it must not block or have side effects. Decisions that wait for the same
     * entity run in call order, and are committed together.
     *
     * @throws IllegalArgumentException if a change would not come back from its JSON as it was, or if
     *     {@link EntityType#apply} rejects it; in that case its exception is the cause
     */
    public <T> T decide(String key, Function<S, Changes<C, T>> decision) {
        return run(List.of(key), null, (states, attachments) -> decision.apply(states.get(0)));
    }

    /** Like {@link #decide(String, Function)}, but commits at most once for the request's name. */
    public <T> T decide(String key, NamedRequest<? super T> request, Function<S, Changes<C, T>> decision) {
        return decideWith(List.of(key), request, (states, attachments) -> decision.apply(states.get(0)));
    }

    /** Like {@link #decide(String, Function)}, for several entities of one partition, which change atomically. */
    public <T> T decideTogether(List<String> keys, Function<List<S>, Changes<C, T>> decision) {
        return run(keys, null, (states, attachments) -> decision.apply(states));
    }

    /** Like {@link #decideTogether(List, Function)}, but commits at most once for the request's name. */
    public <T> T decideTogether(List<String> keys, NamedRequest<? super T> request,
        Function<List<S>, Changes<C, T>> decision) {
        return decideWith(keys, request, (states, attachments) -> decision.apply(states));
    }

    /**
     * Like {@link #decide(String, Function)}, for a decision that also adds timers, messages, other transactions, tags,
     * labels, a condition or a request name.
     */
    public <T> T decideWith(String key, BiFunction<S, Attachments, Changes<C, T>> decision) {
        return run(List.of(key), null, (states, attachments) -> decision.apply(states.get(0), attachments));
    }

    /** Like {@link #decideWith(String, BiFunction)}, but commits at most once for the request's name. */
    public <T> T decideWith(String key, NamedRequest<? super T> request,
        BiFunction<S, Attachments, Changes<C, T>> decision) {
        return decideWith(List.of(key), request, (states, attachments) -> decision.apply(states.get(0), attachments));
    }

    /** Like {@link #decideWith(String, BiFunction)}, for several entities of one partition. */
    public <T> T decideWith(List<String> keys, BiFunction<List<S>, Attachments, Changes<C, T>> decision) {
        return run(keys, null, decision);
    }

    /** Like {@link #decideWith(List, BiFunction)}, but commits at most once for the request's name. */
    public <T> T decideWith(List<String> keys, NamedRequest<? super T> request,
        BiFunction<List<S>, Attachments, Changes<C, T>> decision) {
        return run(keys, Objects.requireNonNull(request, "the request"), decision);
    }

    /** Returns a copy of the entity's latest state, which includes everything committed before the call. */
    public S read(String key) {
        return calls.read(entity(key));
    }

    /**
     * Waits until the entity's latest state meets a condition, and returns a copy of that state. The condition runs now
     * and after each change, without polling, on the client's thread for entities, so it must not block or have side
     * effects. It may miss a state that the next change replaces at once. If it throws, the caller gets the exception.
     *
     * @throws ClientTimeoutException if the condition is not met in time
     */
    public S awaitState(String key, Predicate<? super S> condition, Duration limit) {
        return calls.awaitState(entity(key), Objects.requireNonNull(condition, "the condition"),
            Objects.requireNonNull(limit, "the timeout"));
    }

    /**
     * Unblocks an entity that throws {@link UnreadableException}: the changes take the place of its changes in that
     * transaction. Pass none to skip the transaction. The repair and its reason are appended to the log, and every
     * instance rebuilds the entity.
     *
     * @throws RefusedException if the entity can be read, for example because it is already repaired
     */
    public void repair(String key, long transactionId, List<C> changes, String reason) {
        List<byte[]> encoded = changes.stream().map(change -> encode(change).json()).toList();
        calls.append(entity(key),
            Request.of("repair", number, key, type.home(key), transactionId, encoded, reason, timeout));
    }

    /**
     * Waits until the client's {@link ReadModel} has all changes of an entity that were committed before the call.
     * Decisions do not wait for the read model, so call this before a query that has to show one.
     *
     * @param limit null stands for this handle's timeout, or else for the setting {@code client.request_timeout}
     * @throws ClientTimeoutException if the changes are not applied in time
     * @throws IllegalArgumentException if the client has no read model of this type
     */
    public void awaitApplied(String key, Duration limit) {
        calls.await(entity(key),
            Request.of("wait_until_applied", number, key, type.home(key), limit == null ? timeout : limit));
    }

    /** Runs the entity check of {@link TestChecks}. */
    void check(boolean byDefault) {
        if (calls.ask(Request.of("check", number, byDefault)) instanceof String failure) {
            throw new AssertionError(failure);
        }
    }

    String kind() {
        return type.kind();
    }

    /**
     * Returns the changes that entities of this type take from a transaction, each with its entity's key.
     *
     * @throws UnreadableException if this program does not understand a change completely
     */
    public List<Map.Entry<String, C>> changes(Transaction transaction) {
        List<?> locks = transaction.getLocks().stream().map(lock -> List.of(lock.kind(), lock.hash())).toList();
        List<?> found = (List<?>) Native.LIBRARY.ask("entity_changes", type.kind(), transaction.getPartitionId(),
            transaction.transactionId, transaction.getData(), transaction.getEvent(), transaction.getLabels(), locks);
        return found.stream().map(pair -> (List<?>) pair)
            .map(pair -> Map.entry((String) pair.get(0), decode((byte[]) pair.get(1), transaction))).toList();
    }

    /**
     * Tests an entity type against recorded changes, without a cluster. It decodes each change strictly, applies it,
     * and returns the states by key.
     *
     * @param recording the output of {@code waltz feed --all --data --json}
     * @throws IllegalArgumentException if the recording has no change of the type, or one that the type does not
     *     understand completely or rejects; the message names its line
     */
    public static <S, C> Map<String, S> replayRecorded(EntityType<S, C> type, String recording) {
        Map<String, S> states = new TreeMap<>();
        for (Object item : (List<?>) Native.LIBRARY.ask("recorded_changes", type.kind(), recording)) {
            List<?> fields = (List<?>) item;
            String key = (String) fields.get(1);
            try {
                C change = ChangeCodec.decode(type.changes(), (byte[]) fields.get(2), true);
                S state = states.containsKey(key) ? states.get(key) : type.copy(type.initial());
                states.put(key, Objects.requireNonNull(type.apply(state, change), EntityWorker.NOT_NULL));
            } catch (RuntimeException error) {
                throw new IllegalArgumentException(fields.get(0) + ": " + Throwables.describe(error), error);
            }
        }
        return states;
    }

    C decode(byte[] change, Transaction transaction) {
        int partition = transaction.getPartitionId();
        long id = transaction.transactionId;
        try {
            try {
                return ChangeCodec.decode(type.changes(), change, true);
            } catch (UndecodableChange error) {
                if (!error.isPartial || (Long) calls.ask(Request.of("is_strict", number, partition, id)) != 0) {
                    throw error;
                }
                return ChangeCodec.decode(type.changes(), change, false);
            }
        } catch (UndecodableChange error) {
            UnreadableException unreadable = new UnreadableException("a change of the " + type.kind() + " entities in "
                + "transaction " + id + " of partition " + partition + " can't be read: " + error, partition, id);
            unreadable.initCause(error);
            throw unreadable;
        }
    }

    ChangeCodec.Written encode(C change) {
        return ChangeCodec.encode(type.changes(), change);
    }

    /** Adapts a decision that gets its states, and returns its changes, in the order of its keys. */
    private <T> T run(List<String> keys, NamedRequest<? super T> request,
        BiFunction<List<S>, Attachments, Changes<C, T>> decision) {
        List<EntityRef<S, C>> entities = new ArrayList<>(keys.size());
        for (String key : keys) {
            entities.add(entity(key));
        }
        return calls.decide(entities, request, context -> {
            @SuppressWarnings("unchecked")
            List<S> states = (List<S>) Collections.unmodifiableList(context.states());
            Changes<C, T> changes = decision.apply(states, context.attachments());
            if (!changes.byEntity().isEmpty() && changes.byEntity().size() != states.size()) {
                throw new IllegalArgumentException(
                    "the decision has to return " + states.size() + " lists of changes, one for each key");
            }
            for (int index = 0; index < changes.byEntity().size(); index++) {
                for (C change : changes.byEntity().get(index)) {
                    context.add(index, encode(change));
                }
            }
            return changes.value();
        });
    }
}
