package waltz.client;

/**
 * The result of {@link WaltzClient#appendOnce(int, String, Draft)}.
 *
 * @param id the id of the request's transaction, or of the last one of its group
 * @param repeated whether an earlier attempt has appended it
 */
public record AppendedOnce(long id, boolean repeated) {
}
