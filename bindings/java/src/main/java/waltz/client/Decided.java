package waltz.client;

import java.util.OptionalLong;

/**
 * How a decision has ended.
 *
 * @param <T> what it tells its caller
 * @param value what its last execution has returned
 * @param transactionId empty if it declined
 */
public record Decided<T>(T value, OptionalLong transactionId) {
}
