package waltz.client;

/**
 * How far a run of an import has come.
 *
 * @param read the rows that this run has taken from its source
 * @param appended the rows that this run has appended; the keys of the others were in the log already
 * @param stored the import's rows in the log, from all runs; if it is less than {@code read}, the source repeats keys
 */
public record ImportProgress(long read, long appended, long stored) {
}
