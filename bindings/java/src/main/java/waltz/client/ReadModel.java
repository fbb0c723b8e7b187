package waltz.client;

import java.sql.Connection;
import java.sql.SQLException;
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
 * must have no other side effects. If it throws, its partition is stalled until the change applies or is
 * {@linkplain Entities#repair repaired}. If it has applied a change that is repaired later, the read model stops at the
 * repair, and has to be rebuilt.
 *
 * <p>The client's decisions on entities do not wait for the read model. {@link Entities#awaitApplied} does.
 */
public final class ReadModel {
    private final List<Part<?>> parts;

    private ReadModel(List<Part<?>> parts) {
        this.parts = parts;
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

    /** Creates a read model of one entity type, whose function gets one change at a time. */
    public static <C> ReadModel of(EntityType<?, C> type, ChangeFunction<C> function) {
        Objects.requireNonNull(function, "the function");
        return ofBatches(type, (changes, connection) -> {
            for (Map.Entry<String, C> change : changes) {
                function.apply(change.getKey(), change.getValue(), connection);
            }
        });
    }

    /** Creates a read model of one entity type, whose function gets batches of changes. */
    public static <C> ReadModel ofBatches(EntityType<?, C> type, BatchFunction<C> function) {
        return new ReadModel(List.of(new Part<>(type, Objects.requireNonNull(function, "the function"))));
    }

    /** Returns a read model that has the entity types of both. */
    public ReadModel and(ReadModel other) {
        return new ReadModel(Stream.concat(parts.stream(), other.parts.stream()).toList());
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
                apply(List.of(transaction), connection);
            }

            @Override
            protected boolean applyTogether(List<Transaction> transactions, Connection connection) throws SQLException {
                apply(transactions, connection);
                return true;
            }
        };
    }

    List<String> kinds() {
        return parts.stream().map(part -> part.type.kind()).toList();
    }

    /** Applies the transactions of callbacks that were created with this read model. Only those may call this. */
    public void apply(List<Transaction> transactions, Connection connection) throws SQLException {
        List<?> resolved =
            transactions.stream().map(it -> Arrays.asList(it.getPartitionId(), it.getEvent(), it.getData())).toList();
        for (Object item : (List<?>) Native.LIBRARY.ask("read_model_changes", resolved)) {
            List<?> run = (List<?>) item;
            Part<?> part = parts.get(((Long) run.get(0)).intValue());
            part.apply((Long) run.get(1), (Long) run.get(2), (List<?>) run.get(3), connection);
        }
    }

    private record Part<C>(EntityType<?, C> type, BatchFunction<C> function) {
        /** The number of partitions is null if all changes are known to be in their entity's partition. */
        void apply(long partition, Long partitions, List<?> encoded, Connection connection) throws SQLException {
            List<Map.Entry<String, C>> changes = new ArrayList<>();
            for (Object item : encoded) {
                List<?> pair = (List<?>) item;
                String key = (String) pair.get(0);
                if (partitions == null || WaltzClient.partitionOf(type.home(key), partitions.intValue()) == partition) {
                    changes.add(Map.entry(key, decode(key, (byte[]) pair.get(1))));
                }
            }
            if (!changes.isEmpty()) {
                function.apply(changes, connection);
            }
        }

        private C decode(String key, byte[] change) {
            try {
                return Objects.requireNonNull(type.changes().deserialize(change));
            } catch (NotYetKnownException newer) {
                throw newer;
            } catch (RuntimeException error) {
                throw new WaltzClientRuntimeException("a change of the " + type.kind() + " entity \"" + key
                    + "\" can't be decoded: " + error + ". If a newer version wrote it, upgrade this one; otherwise "
                    + "the read model continues once repair has replaced it", error);
            }
        }
    }
}
