package waltz.client;

import java.sql.Connection;
import java.sql.SQLException;
import java.time.Instant;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.stream.Stream;
import javax.sql.DataSource;

/**
 * Keeps tables up to date with the changes of entities. Connect a client with its {@link #callbacks}, or in Spring
 * define it as a bean.
 *
 * <p>Its function gets each change exactly once and in the order of its partition, and a repair's changes in the place
 * of those that they replace. It runs inside the database transaction that advances the mark, and may be retried, so it
 * must have no other side effects. If it throws, its partition is stalled until the change applies, is
 * {@linkplain Entities#repair repaired} or is {@linkplain JdbcOptions#skipTransactions skipped}. If it has applied a
 * change that is repaired later, the read model stops at the repair, and has to be rebuilt. A change that this version
 * can't decode completely is left to a newer instance.
 *
 * <p>The client's decisions on entities do not wait for the read model, even if its database is down at the start.
 * {@link Entities#awaitApplied} does.
 */
public final class ReadModel {
    private final List<Part<?>> parts;
    private final List<ErasureFunction> erasers;

    private ReadModel(List<Part<?>> parts, List<ErasureFunction> erasers) {
        this.parts = parts;
        this.erasers = erasers;
    }

    /**
     * Updates the tables for one change.
     *
     * @param <C> the changes
     */
    @FunctionalInterface
    public interface ChangeFunction<C> {
        /** Applies a change of the entity with this key. */
        void apply(String key, C change, Connection connection) throws SQLException;
    }

    /**
     * Updates the tables for several changes at once, which saves round trips.
     *
     * @param <C> the changes
     */
    @FunctionalInterface
    public interface BatchFunction<C> {
        /** Applies one or more consecutive changes, each with its entity's key. */
        void apply(List<Map.Entry<String, C>> changes, Connection connection) throws SQLException;
    }

    /**
     * Like {@link ChangeFunction}, for tables that need the time or the transaction of a change.
     *
     * @param <C> the changes
     */
    @FunctionalInterface
    public interface OriginFunction<C> {
        /** Applies a change of the entity with this key. */
        void apply(String key, C change, ChangeOrigin origin, Connection connection) throws SQLException;
    }

    /**
     * Like {@link BatchFunction}, for tables that need the time or the transaction of a change.
     *
     * @param <C> the changes
     */
    @FunctionalInterface
    public interface OriginBatchFunction<C> {
        /** Applies one or more consecutive changes. Each has its origin at the same index. */
        void apply(List<Map.Entry<String, C>> changes, List<ChangeOrigin> origins, Connection connection)
            throws SQLException;
    }

    /** Removes a person's decrypted values from the tables. */
    @FunctionalInterface
    public interface ErasureFunction {
        /** Blanks the person's values, and keeps their rows. It is called once for each partition. */
        void erase(String person, Connection connection) throws SQLException;
    }

    /** Creates a read model of one entity type, whose function gets one change at a time. */
    public static <C> ReadModel of(EntityType<?, C> type, ChangeFunction<C> function) {
        Objects.requireNonNull(function, "the function");
        return of(type, (key, change, origin, connection) -> function.apply(key, change, connection));
    }

    /** Creates a read model of one entity type, whose function gets one change at a time, with its origin. */
    public static <C> ReadModel of(EntityType<?, C> type, OriginFunction<C> function) {
        Objects.requireNonNull(function, "the function");
        return ofBatchesWithOrigin(type, (changes, origins, connection) -> {
            for (int i = 0; i < changes.size(); i++) {
                function.apply(changes.get(i).getKey(), changes.get(i).getValue(), origins.get(i), connection);
            }
        });
    }

    /** Creates a read model of one entity type, whose function gets batches of changes. */
    public static <C> ReadModel ofBatches(EntityType<?, C> type, BatchFunction<C> function) {
        Objects.requireNonNull(function, "the function");
        return ofBatchesWithOrigin(type, (changes, origins, connection) -> function.apply(changes, connection));
    }

    /** Creates a read model of one entity type, whose function gets batches of changes, with their origins. */
    public static <C> ReadModel ofBatchesWithOrigin(EntityType<?, C> type, OriginBatchFunction<C> function) {
        return new ReadModel(List.of(new Part<>(type, Objects.requireNonNull(function, "the function"))), List.of());
    }

    /**
     * Returns a read model that also gets the erasures, in the order of the log. Without such a function, the client's
     * {@link Vault} refuses to decrypt.
     */
    public ReadModel onErasure(ErasureFunction function) {
        return and(new ReadModel(List.of(), List.of(Objects.requireNonNull(function, "the function"))));
    }

    /** Returns a read model that has the entity types and the functions for erasures of both. */
    public ReadModel and(ReadModel other) {
        return new ReadModel(Stream.concat(parts.stream(), other.parts.stream()).toList(),
            Stream.concat(erasers.stream(), other.erasers.stream()).toList());
    }

    /** Returns the callbacks of a client that keeps this read model in a database. */
    public AbstractClientCallbacksForJDBC callbacks(DataSource dataSource) {
        return callbacks(dataSource, new JdbcOptions());
    }

    /** Like {@link #callbacks(DataSource)}, with options. */
    public AbstractClientCallbacksForJDBC callbacks(DataSource dataSource, JdbcOptions options) {
        return new AbstractClientCallbacksForJDBC(dataSource, options, this) {
            @Override
            protected void applyTransaction(Transaction transaction, Connection connection) throws SQLException {
                apply(List.of(transaction), connection, () -> { });
            }

            @Override
            protected boolean applyTogether(List<Transaction> transactions, Connection connection) throws SQLException {
                apply(transactions, connection, () -> { });
                return true;
            }
        };
    }

    List<String> kinds() {
        return parts.stream().map(part -> part.type.kind()).toList();
    }

    List<String> events() {
        List<?> events = (List<?>) Native.LIBRARY.ask("read_model_events", kinds(), !erasers.isEmpty());
        return events.stream().map(String.class::cast).toList();
    }

    /**
     * Applies the transactions of callbacks that were created with this read model. Only those may call this.
     *
     * @param flush sends the statements that a framework holds back, so that their error is blamed on the right change
     */
    public void apply(List<Transaction> transactions, Connection connection, Runnable flush) throws SQLException {
        List<?> resolved =
            transactions.stream().map(it -> Arrays.asList(it.getPartitionId(), it.getEvent(), it.getData())).toList();
        for (Object step : (List<?>) Native.LIBRARY.ask("read_model_steps", resolved)) {
            if (step instanceof String person) {
                for (ErasureFunction eraser : erasers) {
                    eraser.erase(person, connection);
                }
            } else {
                applyRun((List<?>) step, transactions, connection, flush);
            }
        }
    }

    /** The client finds the name of a suspect change in the text of an error, and offers to skip that change. */
    private void applyRun(List<?> run, List<Transaction> transactions, Connection connection, Runnable flush)
        throws SQLException {
        Part<?> part = parts.get(((Long) run.get(0)).intValue());
        String suspect = (String) run.get(3);
        try {
            part.apply((Long) run.get(1), (Long) run.get(2), (List<?>) run.get(4), transactions, connection);
            if (suspect != null) {
                flush.run();
            }
        } catch (SQLException | RuntimeException error) {
            if (suspect == null || error instanceof DatabaseWentBackException) {
                throw error;
            }
            if (error instanceof NotYetKnownException) {
                throw new NotYetKnownException(suspect + ": " + error.getMessage());
            }
            throw new WaltzClientRuntimeException(suspect + ": " + error, error);
        }
    }

    private record Part<C>(EntityType<?, C> type, OriginBatchFunction<C> function) {
        /** The number of partitions is null if all changes are known to be in their entity's partition. */
        void apply(long partition, Long partitions, List<?> encoded, List<Transaction> transactions,
            Connection connection) throws SQLException {
            List<Map.Entry<String, C>> changes = new ArrayList<>();
            List<ChangeOrigin> origins = new ArrayList<>();
            for (Object item : encoded) {
                List<?> fields = (List<?>) item;
                String key = (String) fields.get(0);
                if (partitions == null || WaltzClient.partitionOf(type.home(key), partitions.intValue()) == partition) {
                    changes.add(Map.entry(key, decode(key, (byte[]) fields.get(1), (Long) fields.get(2) != 0)));
                    Transaction source = transactions.get(((Long) fields.get(3)).intValue());
                    Instant time = Objects.requireNonNullElse(source.getTime(), Instant.EPOCH);
                    origins.add(new ChangeOrigin((int) partition, source.transactionId, time));
                }
            }
            if (!changes.isEmpty()) {
                function.apply(changes, origins, connection);
            }
        }

        private C decode(String key, byte[] change, boolean isStrict) {
            try {
                return Objects.requireNonNull(ChangeCodec.decode(type.changes(), change, isStrict));
            } catch (NotYetKnownException newer) {
                throw newer;
            } catch (RuntimeException error) {
                String message = "a change of the " + type.kind() + " entity \"" + key + "\" can't be decoded: "
                    + Throwables.describe(error) + ". If a newer version wrote it, upgrade this one; otherwise the "
                    + "read model continues once repair has replaced it";
                // No version writes a change that is not JSON.
                throw ChangeCodec.isJson(change) ? new NotYetKnownException(message)
                    : new WaltzClientRuntimeException(message, error);
            }
        }
    }
}
