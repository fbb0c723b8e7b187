package waltz.client;

import java.util.List;

/** The result of comparing a database with its copy. {@link #toString} has a line for each difference. */
public final class Comparison {
    private final List<?> fields;

    Comparison(Object reply) {
        fields = (List<?>) reply;
    }

    /**
     * A row in which a table and its copy differ.
     *
     * @param table the table's name in the serving database
     * @param row the row's primary key, such as {@code id = 7}, or all its values if there is no key
     * @param column the first column that differs, or null if only one database has the row
     * @param original that column's value in the serving database, or null
     * @param copy that column's value in the copy, or null
     * @param cause the likely cause, and what to do about it
     */
    public record Difference(String table, String row, String column, String original, String copy, String cause) {
    }

    /** Whether the compared tables have the same rows. */
    public boolean isEqual() {
        return differences().isEmpty();
    }

    /** How many tables were compared. */
    public long tables() {
        return (Long) fields.get(0);
    }

    /** How many rows these tables have in the serving database. */
    public long rows() {
        return (Long) fields.get(1);
    }

    /** One difference for each table that has any. */
    public List<Difference> differences() {
        return ((List<?>) fields.get(2)).stream().map(Comparison::texts)
            .map(it -> new Difference(it.get(0), it.get(1), it.get(2), it.get(3), it.get(4), it.get(5))).toList();
    }

    /** What could not be compared, such as a column that only the copy has. */
    public List<String> notCompared() {
        return texts(fields.get(3));
    }

    @Override
    public String toString() {
        return (String) fields.get(4);
    }

    private static List<String> texts(Object list) {
        return ((List<?>) list).stream().map(String.class::cast).toList();
    }
}
