package waltz.client;

import java.util.Objects;

/** Names the attempt that appended a transaction. Its numbers have 64 bits, of which the lower 32 are shown. */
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

    /** What {@link WaltzClient#clientId} of its client says. */
    public int clientId() {
        return (int) client;
    }

    /** Grows as the partition gets other servers. */
    public int generation() {
        return (int) generation;
    }

    /** The partition. */
    public int partitionId() {
        return partition;
    }

    /** Counts the client's attempts in the partition. */
    public int seqNum() {
        return (int) sequence;
    }

    /** As {@link #equals}. */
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
