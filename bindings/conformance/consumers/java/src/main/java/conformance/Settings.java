package conformance;

/**
 * The arguments of the command "start", apart from those of the pool.
 *
 * @param trials the name of the service, or empty without trials
 */
record Settings(String server, String trials, boolean hasIndependentPartitions, String mountTimeout) {
}
