package waltz.client;

import java.time.Instant;

/**
 * The transaction that has committed a change. A repair's changes have the origin of those that they replace.
 *
 * @param partition the partition
 * @param id the transaction, which may hold the changes of several decisions
 * @param time the commit time, or the Unix epoch if 0.1.0 (01b2313) wrote the transaction
 */
public record ChangeOrigin(int partition, long id, Instant time) {
}
