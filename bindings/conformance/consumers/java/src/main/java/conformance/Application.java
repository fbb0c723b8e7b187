package conformance;

import waltz.client.WaltzClient;

/** A running instance: its pool, its callbacks and its client. */
interface Application {
    WaltzClient client();

    /** Submits a decision that counts the partition's rows in a snapshot, and returns the committed id. */
    long decide(int partition, String gate);

    void close();
}
