import com.zaxxer.hikari.HikariDataSource;
import java.sql.Connection;
import java.sql.PreparedStatement;
import java.sql.ResultSet;
import java.sql.SQLException;
import java.util.Map;
import java.util.Scanner;
import java.util.TreeMap;
import java.util.stream.Collectors;
import javax.sql.DataSource;
import waltz.client.AbstractClientCallbacksForJDBC;
import waltz.client.Draft;
import waltz.client.JdbcOptions;
import waltz.client.PartitionLocalLock;
import waltz.client.Serializer;
import waltz.client.Transaction;
import waltz.client.TransactionBuilder;
import waltz.client.WaltzClient;
import waltz.client.WaltzClientConfig;

/** An inventory. Any number of instances share its database, in any language: docs/guide.md. */
public final class Inventory extends AbstractClientCallbacksForJDBC {
    static final String POST = "INSERT INTO stock VALUES (?, ?, ?) ON CONFLICT (warehouse, product) DO UPDATE"
        + " SET free = stock.free + EXCLUDED.free";
    static final String NOTE = "INSERT INTO orders VALUES (?, ?, ?, ?) ON CONFLICT (warehouse, name) DO UPDATE"
        + " SET state = EXCLUDED.state";
    static final String ORDER = "SELECT state, items FROM orders WHERE warehouse = ? AND name = ?";
    static final String STOCK = "SELECT product, free FROM stock WHERE warehouse = ?";
    static final Map<String, Integer> SIGNS = Map.of("delivered", 1, "reserved", -1, "released", 1);
    /** A warehouse stays in its partition, also when the log gets more of them. */
    static final int PARTITIONS = 4;

    /** Reads {@code apples=2,pears=3}. */
    static Map<String, Integer> counts(String items) {
        Map<String, Integer> read = new TreeMap<>();
        for (String item : items.split(",")) {
            read.put(item.split("=")[0], Integer.valueOf(item.split("=")[1]));
        }
        if (read.values().stream().anyMatch(count -> count < 1)) {
            throw new IllegalArgumentException("a count is from 1 to 2147483647");
        }
        return read;
    }

    @Override
    protected void applyTransaction(Transaction transaction, Connection rows) throws SQLException {
        String event = transaction.getEvent();
        if (!SIGNS.containsKey(event)) {
            // Erasures and repairs arrive although they are not declared.
            return;
        }
        String[] words = transaction.getTransactionData(Serializer.UTF_8).split(" ");
        execute(rows, NOTE, words[0], words[1], event, words[2]);
        for (Map.Entry<String, Integer> item : counts(words[2]).entrySet()) {
            execute(rows, POST, words[0], item.getKey(), SIGNS.get(event) * item.getValue());
        }
    }

    String decide(TransactionBuilder builder, String verb, String warehouse, String name, String asked)
        throws SQLException {
        Map.Entry<String, String> order;
        Map<String, String> free;
        try (Connection rows = snapshot(builder)) {
            order = execute(rows, ORDER, warehouse, name).entrySet().stream().findAny()
                .orElse(Map.entry("unknown", asked));
            free = execute(rows, STOCK, warehouse);
        }
        String event = Map.of("deliver unknown", "delivered", "reserve unknown", "reserved",
            "release reserved", "released").get(verb + " " + order.getKey());
        if (event == null) {
            return order.getKey();
        }
        Draft draft = new Draft(warehouse + " " + name + " " + order.getValue()).event(event);
        for (Map.Entry<String, Integer> item : counts(order.getValue()).entrySet()) {
            PartitionLocalLock stock = new PartitionLocalLock("stock", warehouse + " " + item.getKey());
            // Only a reservation depends on the stock that it changes.
            if (!event.equals("reserved")) {
                draft.appendLock(stock);
            } else if (Long.parseLong(free.getOrDefault(item.getKey(), "0")) >= item.getValue()) {
                draft.writeLock(stock);
            } else {
                return "sold out";
            }
        }
        builder.set(draft.writeLock(new PartitionLocalLock("order", warehouse + " " + name)));
        return event;
    }

    String answer(WaltzClient client, DataSource pool, String[] words) throws SQLException {
        if (words[0].equals("show")) {
            try (Connection rows = pool.getConnection()) {
                return execute(rows, STOCK, words[1]).entrySet().stream().map(Object::toString)
                    .collect(Collectors.joining(","));
            }
        }
        String items = words.length > 3 ? words[3] : "";
        int partition = WaltzClient.partitionOf(words[1], PARTITIONS);
        return client.submit(partition, builder -> decide(builder, words[0], words[1], words[2], items)).join().value();
    }

    /** Executes a statement, and gives the second column of its rows by the first. */
    static Map<String, String> execute(Connection rows, String sql, Object... parameters) throws SQLException {
        try (PreparedStatement statement = rows.prepareStatement(sql)) {
            for (int index = 0; index < parameters.length; index++) {
                statement.setObject(index + 1, parameters[index]);
            }
            Map<String, String> found = new TreeMap<>();
            for (ResultSet row = statement.execute() ? statement.getResultSet() : null; row != null && row.next();) {
                found.put(row.getString(1), row.getString(2));
            }
            return found;
        }
    }

    // Plumbing
    Inventory(DataSource pool) {
        super(pool, new JdbcOptions().events("delivered", "reserved", "released"));
    }

    public static void main(String[] arguments) {
        HikariDataSource pool = new HikariDataSource();
        pool.setJdbcUrl(System.getenv("JDBC_URL"));
        Inventory inventory = new Inventory(pool);
        try (pool; WaltzClient client = new WaltzClient(inventory, new WaltzClientConfig())) {
            for (Scanner lines = new Scanner(System.in); lines.hasNextLine();) {
                try {
                    System.out.println(inventory.answer(client, pool, lines.nextLine().strip().split("\\s+")));
                } catch (RuntimeException | SQLException error) {
                    System.out.println("failed: " + error.toString().replace('\n', ' '));
                }
            }
        }
    }
}
