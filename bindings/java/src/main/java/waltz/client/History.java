package waltz.client;

import java.util.List;

/**
 * What a query has found.
 *
 * @param transactions those that match, oldest first
 * @param mark they are complete up to here
 */
public record History(List<Transaction> transactions, long mark) {
}
