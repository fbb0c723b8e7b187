package conformance;

import java.time.Duration;
import waltz.client.CallLimits;
import waltz.client.Draft;
import waltz.client.PartitionLocalLock;
import waltz.client.TransactionBuilder;

/** The arguments of the command "submit". */
record Submit(int partition, CallLimits limits, int header, boolean isLocked, String gate, String reads,
    String script) {
    /** Parses the arguments that follow the name. */
    static Submit of(String[] command) {
        CallLimits limits =
            command[3].isEmpty() ? CallLimits.DEFAULT : CallLimits.of(Duration.ofSeconds(Long.parseLong(command[3])));
        return new Submit(Integer.parseInt(command[2]), limits, Integer.parseInt(command[4]),
            command[5].equals("locked"), command[6], command[7], command[8]);
    }

    long conclude(TransactionBuilder builder, long value) {
        if (value >= 0) {
            String data = script.replace('|', '\t').replace('~', '\n').replace("{}", Long.toString(value));
            Draft draft = new Draft(data).header(header);
            builder.set(isLocked ? draft.writeLock(new PartitionLocalLock("rows", 0))
                : draft.readLock(new PartitionLocalLock("unrelated", 0)));
        }
        return value;
    }
}
