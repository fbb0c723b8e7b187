package conformance;

import waltz.client.Decided;
import waltz.client.WaltzClient;

/** A running instance: its pool, its callbacks and its client. */
interface Application {
    WaltzClient client();

    /** Submits a decision that counts the partition's rows in a snapshot. */
    Decided<Long> decide(Request request);

    /** Submits a decision that appends a script with the number that it reads. */
    Decided<Long> submit(Submit request);

    void close();
}
