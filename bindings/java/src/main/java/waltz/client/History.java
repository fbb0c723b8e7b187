package waltz.client;

import java.util.List;

/**
 * The result of {@link WaltzClient#history}.
 *
 * @param transactions the matching transactions, oldest first
 * @param mark the mark up to which the list is complete
 */
public record History(List<Transaction> transactions, long mark) {
}
