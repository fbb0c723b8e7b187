package waltz.spring;

import java.time.Duration;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Locale;
import java.util.Map;
import java.util.Set;
import org.springframework.boot.context.properties.ConfigurationProperties;
import org.springframework.boot.context.properties.bind.DefaultValue;
import waltz.client.JdbcOptions;
import waltz.client.WaltzClientConfig;

/**
 * The properties under {@code waltz}. A misspelled one stops the application from starting.
 *
 * @param enabled whether the client is started
 * @param client the client's settings, such as server, log and tls-ca
 * @param partitions the number of partitions that keys are spread over; the database refuses a changed number
 * @param timeout the deadline of the calls of WaltzTemplate
 * @param database the settings of the marks table
 * @param vault the database that keeps the keys of the Vault bean
 * @param rebuild makes this process a rebuild, which only applies the log
 */
@ConfigurationProperties(prefix = "waltz", ignoreUnknownFields = false)
public record WaltzProperties(@DefaultValue("true") boolean enabled, @DefaultValue Map<String, String> client,
    Integer partitions, @DefaultValue("30s") Duration timeout, @DefaultValue Database database,
    @DefaultValue KeyStore vault, @DefaultValue Copy rebuild) {

    /** The settings of the Java client are in camel case, and those of the native client in snake case. */
    private static final List<String> CAMEL_CASE = List.of(WaltzClientConfig.AUTO_MOUNT,
        WaltzClientConfig.NUM_TRANSACTION_RETRY_THREADS, WaltzClientConfig.NUM_CONSUMER_THREADS,
        WaltzClientConfig.MAX_CONCURRENT_TRANSACTIONS);

    /**
     * The properties under {@code waltz.rebuild}.
     *
     * @param name the name of the copy that this process builds and keeps current; without it, the process serves
     * @param adopt whether to continue an existing copy, such as the old one after a switch
     * @param compare the serving database, with which the copy is compared once it has caught up
     * @param rehearse in place of a name, the ImportSource bean whose import this process rehearses in its database
     * @param replay in place of a name, whether this process applies the log to a new database and then exits
     */
    public record Copy(String name, boolean adopt, Compare compare, String rehearse, boolean replay) {
        /** Refuses properties that exclude each other. */
        public Copy {
            if (replay && (name != null || rehearse != null || compare != null)) {
                throw new IllegalArgumentException(
                    "waltz.rebuild.replay can't be combined with waltz.rebuild.name, .rehearse or .compare");
            }
            if (rehearse != null && (name != null || compare == null)) {
                throw new IllegalArgumentException(
                    "waltz.rebuild.rehearse needs waltz.rebuild.compare.url, and no waltz.rebuild.name");
            }
            if (name == null && rehearse == null && compare != null) {
                throw new IllegalArgumentException("waltz.rebuild.compare needs waltz.rebuild.name");
            }
        }

        /** Whether this process only applies the log to a copy, and does not serve. */
        boolean isRequested() {
            return name != null || rehearse != null || replay;
        }
    }

    /**
     * The properties under {@code waltz.rebuild.compare}.
     *
     * @param url the JDBC URL of the serving database
     * @param username its user, unless the URL has one
     * @param password that user's password
     * @param marks the name of its marks table
     * @param tables the tables to compare, such as orders or orders=orders_v2; by default the owned ones, or all
     * @param ignore the tables and columns to leave out, such as audit or orders.seen_at
     */
    public record Compare(String url, String username, String password, @DefaultValue("waltz_marks") String marks,
        @DefaultValue List<String> tables, @DefaultValue List<String> ignore) {
        /** Leaves out the URL too, which may contain a password. */
        @Override
        public String toString() {
            return "Compare[marks=" + marks + ", tables=" + tables + ", ignore=" + ignore + "]";
        }
    }

    /**
     * The properties under {@code waltz.vault}.
     *
     * @param url the JDBC URL of the database for the keys; the log can't rebuild them
     * @param username its user, unless the URL has one
     * @param password that user's password
     */
    public record KeyStore(String url, String username, String password) {
        /** Leaves out the URL too, which may contain a password. */
        @Override
        public String toString() {
            return "KeyStore[username=" + username + "]";
        }
    }

    /**
     * The properties under {@code waltz.database}.
     *
     * @param table the name of the marks table
     * @param createTable whether the marks table is created on first use; false leaves it to a migration
     * @param retryTimeout how long deadlocks and lost connections are retried before they are reported
     * @param unguardedDataSources names of other DataSource beans that apply may use, and that have no owned tables
     * @param events the events that the TransactionApplier gets, which are required; a read model has none
     * @param skipImports the ids of the imports whose rows the database has already
     * @param trials whether a decision is applied before it is appended: true, false, or the name of the service
     * @param independentPartitions a promise that partitions share no rows, so that their trials can run in parallel
     * @param skipTransactions the transactions that the TransactionApplier does not get, as reports of stalls name them
     * @param ownedTables the tables that belong to the log, which only apply and migrations may write; required
     * @param generatedColumns the generated keys that apply may insert, as table.column or the name of a sequence
     */
    public record Database(@DefaultValue("waltz_marks") String table, @DefaultValue("true") boolean createTable,
        @DefaultValue("10s") Duration retryTimeout, @DefaultValue Set<String> unguardedDataSources,
        @DefaultValue List<String> events, @DefaultValue Set<String> skipImports,
        String trials, @DefaultValue("false") boolean independentPartitions,
        @DefaultValue List<String> skipTransactions, @DefaultValue List<String> ownedTables,
        @DefaultValue List<String> generatedColumns) {

        boolean hasTrials(boolean isReadModel) {
            return trials == null || trials.isBlank() ? !isReadModel : !trials.equalsIgnoreCase("false");
        }

        /** Throws if a required property is missing. */
        JdbcOptions jdbcOptions(boolean isReadModel) {
            if (events.isEmpty() && !isReadModel) {
                throw new IllegalStateException("set waltz.database.events to the events that the TransactionApplier "
                    + "handles, such as ordered,paid. Add (none) for transactions without an event, or write * for all "
                    + "transactions");
            }
            if (ownedTables.isEmpty()) {
                throw new IllegalStateException("set waltz.database.owned-tables to the tables that apply writes, such "
                    + "as orders,stock. Other code then can't write them, because a rebuild would lose its changes");
            }
            JdbcOptions options = new JdbcOptions().table(table).createTable(createTable).retryTimeout(retryTimeout)
                .events(events.toArray(String[]::new)).skipImports(skipImports.toArray(String[]::new))
                .skipTransactions(skipTransactions.toArray(String[]::new))
                .ownedTables(ownedTables.toArray(String[]::new)).independentPartitions(independentPartitions);
            if (!hasTrials(isReadModel)) {
                return options.withoutTrials();
            }
            if (isReadModel) {
                throw new IllegalStateException("a read model can't have trials, so remove waltz.database.trials");
            }
            boolean isNamed = trials != null && !trials.isBlank() && !trials.equalsIgnoreCase("true");
            return isNamed ? options.trials(trials) : options;
        }
    }

    /** The application's name, which may be null, is the default name of the service. */
    WaltzClientConfig clientConfig(String application) {
        Map<String, String> settings = clientSettings();
        settings.putIfAbsent("client.service", application);
        return new WaltzClientConfig(settings);
    }

    /** The items of a YAML list arrive as {@code server.0}, {@code server.1}, and are joined with commas. */
    Map<String, String> clientSettings() {
        Map<String, String> lists = new LinkedHashMap<>();
        Map<String, String> settings = new LinkedHashMap<>();
        // Spring lists the keys of the source with the highest precedence first.
        client.forEach((key, value) -> {
            String list = key.replaceFirst("\\.\\d+$", "");
            if (!value.isEmpty() && list.equals(key)) {
                settings.putIfAbsent(settingOf(key), value);
            } else if (!value.isEmpty() && (lists.containsKey(list) || !settings.containsKey(settingOf(list)))) {
                settings.put(settingOf(list), lists.merge(list, value, (first, next) -> first + "," + next));
            }
        });
        return settings;
    }

    /** Accepts tls-ca, tls_ca, tlsCa, and tls.ca, which is how Spring reads {@code WALTZ_CLIENT_TLS_CA}. */
    private static String settingOf(String key) {
        String setting = "client." + key.replaceAll("(?<=[a-z])(?=[A-Z])|[-.]", "_").toLowerCase(Locale.ROOT);
        return CAMEL_CASE.stream().filter(setting.replace("_", "")::equalsIgnoreCase).findAny().orElse(setting);
    }
}
