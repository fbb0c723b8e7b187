package waltz.spring;

import java.util.regex.Pattern;

/**
 * Classifies statements by their keywords, to choose a handler's connection. A mistake is safe: the database refuses a
 * write in a snapshot, and a read outside of it only sees newer rows than the mark that is checked for conflicts.
 */
final class SqlText {
    private static final String COMMENT = "/\\*.*?\\*/|--[^\\n]*+";
    private static final Pattern NOT_KEYWORDS = pattern(COMMENT + "|'[^']*+'|\"[^\"]*+\"|`[^`]*+`");
    private static final Pattern QUERY = pattern("[\\s(]*+(select|with|values|table|show|explain|set)\\b");
    private static final Pattern EFFECT = pattern("\\b(update|delete|into|nextval|setval|next\\s+value|pg_notify"
        + "|for\\s+(key\\s+)?share|share\\s+mode|get_lock|pg_\\w*advisory\\w*)\\b");
    private static final Pattern SESSION =
        pattern("^\\s*+(set|lock|create\\s+temp\\w*)\\b|\\b(set_config|get_lock|pg_(try_)?advisory_lock\\w*)\\b");

    private SqlText() {
    }

    /** Whether the statement neither writes nor locks. */
    static boolean isRead(String sql) {
        String keywords = keywordsOf(sql);
        return QUERY.matcher(keywords).lookingAt() && !EFFECT.matcher(keywords).find();
    }

    /** Whether later statements may depend on running on the same connection. */
    static boolean changesSession(String sql) {
        return SESSION.matcher(keywordsOf(sql)).find();
    }

    private static String keywordsOf(String sql) {
        return NOT_KEYWORDS.matcher(sql).replaceAll(" ");
    }

    private static Pattern pattern(String expression) {
        return Pattern.compile(expression, Pattern.CASE_INSENSITIVE | Pattern.DOTALL);
    }
}
