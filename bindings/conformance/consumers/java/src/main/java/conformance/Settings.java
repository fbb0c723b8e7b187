package conformance;

/**
 * The arguments of the command "start", apart from those of the pool.
 *
 * @param trials the name of the service, or empty without trials
 * @param generatedColumns separated by commas
 * @param ownedTables separated by commas
 */
record Settings(String server, String trials, boolean hasIndependentPartitions, String mountTimeout,
    String generatedColumns, String ownedTables) {
}
