package conformance;

import waltz.client.Draft;
import waltz.client.PartitionLocalLock;
import waltz.client.TransactionBuilder;

/** The arguments of the command "decide". */
record Request(int partition, String gate, String outcome, String query) {
    long conclude(TransactionBuilder builder, long count) {
        Protocol.emit("counted", count);
        if (outcome.equals("raise")) {
            throw new IllegalStateException("scripted refusal at " + count + " rows");
        }
        if (outcome.equals("append")) {
            builder.set(new Draft("insert\t" + count + "\traise\t").writeLock(new PartitionLocalLock("rows", 0)));
        }
        return count;
    }
}
