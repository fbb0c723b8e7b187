package waltz.client;

import java.util.Objects;

/**
 * Identifies the attempt that appended a transaction, like Kafka's producer id and sequence number. The client id,
 * generation and sequence number have 64 bits, of which the accessors return the lower 32.
 */
public final class ReqId {
    private final long client;
    private final long generation;
    private final int partition;
    private final long sequence;

    ReqId(long client, long generation, int partition, long sequence) {
        this.client = client;
        this.generation = generation;
        this.partition = partition;
        this.sequence = sequence;
    }

    /** Returns the {@link WaltzClient#clientId} of the client that appended the transaction. */
    public int clientId() {
        return (int) client;
    }

    /** Returns the partition's generation, which increases when the partition's server changes. */
    public int generation() {
        return (int) generation;
    }

    /** Returns the partition of the transaction. */
    public int partitionId() {
        return partition;
    }

    /** Returns the sequence number of the attempt among the client's attempts in this partition. */
    public int seqNum() {
        return (int) sequence;
    }

    /** Equivalent to {@link #equals}. */
    public boolean eq(ReqId other) {
        return equals(other);
    }

    @Override
    public boolean equals(Object other) {
        return other instanceof ReqId id
            && id.client == client && id.generation == generation && id.partition == partition
            && id.sequence == sequence;
    }

    @Override
    public int hashCode() {
        return Objects.hash(client, generation, partition, sequence);
    }

    @Override
    public String toString() {
        return String.format("c%016x.g%s.p%s.%016x", client, generation, partition, sequence);
    }
}
