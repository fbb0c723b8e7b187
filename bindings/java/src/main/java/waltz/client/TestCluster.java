package waltz.client;

import java.util.Map;

/** A cluster within a test: the machines that run in production, without sockets and disks. */
public final class TestCluster implements AutoCloseable {
    private static final int PARTITIONS = 4;

    private final Handle cluster;

    /** Starts one node with four partitions. */
    public TestCluster() {
        this(PARTITIONS, 1);
    }

    /** Starts so many nodes, each of which keeps every partition. */
    public TestCluster(int partitions, int nodes) {
        cluster = (Handle) Native.LIBRARY.ask("test_cluster", partitions, nodes);
    }

    /** The settings of a client of this cluster. It heeds no variables. */
    public WaltzClientConfig config() {
        return config(Map.of());
    }

    /** The same, with more settings. */
    public WaltzClientConfig config(Map<?, ?> configValues) {
        return new WaltzClientConfig("", configValues, cluster);
    }

    /** Loses so many of the next appends: contexts are executed again, single appends fail. */
    public void loseAppends(int count) {
        cluster.ask("lose_appends", count);
    }

    /** Has so many of the next appends meet a conflict, once their partition has a transaction. */
    public void failLocks(int count) {
        cluster.ask("fail_locks", count);
    }

    /** Feeds clients nothing, so that they don't learn what becomes of their appends. */
    public void suspendFeeds() {
        cluster.ask("suspend_feeds");
    }

    /** Gives clients what was held back, and all that follows. */
    public void resumeFeeds() {
        cluster.ask("resume_feeds");
    }

    /** Breaks the connections of all clients, which connect again by themselves. */
    public void dropConnections() {
        cluster.ask("drop_connections");
    }

    /** Stops all nodes as a crash would, and starts them again. */
    public void restart() {
        cluster.ask("restart");
    }

    /** Stops all nodes as a crash would, for a test of an outage. */
    public void stopNodes() {
        cluster.ask("stop_nodes");
    }

    /** Starts the nodes again after {@link #stopNodes}. */
    public void startNodes() {
        cluster.ask("start_nodes");
    }

    /** Ends the cluster and its thread. */
    @Override
    public void close() {
        try {
            cluster.askUninterruptibly(Request.of("close"));
            cluster.release();
        } catch (ClientClosedException before) {
            cluster.release();
        }
    }
}
