/**
 * The client of Waltz: services append transactions to the log, and build their state from it. Begin with
 * {@link waltz.client.WaltzClient}.
 *
 * <p>A <em>mark</em> is the id of the last transaction that was seen in a partition, or -1 before the first one.
 * The client logs to the {@link java.lang.System.Logger} {@code waltz}.
 */
package waltz.client;
