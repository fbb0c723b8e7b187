package waltz.client;

import java.util.List;

/**
 * A job that has failed and is not finished.
 *
 * @param worker the name of its worker
 * @param partition its partition
 * @param transactionId the event, timer or message that caused it
 * @param key the key that orders it, or null
 * @param attempts the number of failed attempts
 * @param parked whether it waits for an operator, and not for a retry
 * @param error the last attempt's error
 */
public record FailedJob(String worker, int partition, long transactionId, String key, int attempts, boolean parked,
    String error) {
    static FailedJob of(Object reply) {
        List<?> fields = (List<?>) reply;
        return new FailedJob((String) fields.get(0), ((Long) fields.get(1)).intValue(), (Long) fields.get(2),
            (String) fields.get(3), ((Long) fields.get(4)).intValue(), (Long) fields.get(5) != 0,
            (String) fields.get(6));
    }
}
