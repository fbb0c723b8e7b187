import java.io.IOException;
import java.net.URI;
import java.net.http.HttpClient;
import java.net.http.HttpRequest;
import java.net.http.HttpRequest.BodyPublishers;
import java.net.http.HttpResponse;
import java.net.http.HttpResponse.BodyHandlers;
import java.time.Duration;
import java.util.ArrayDeque;
import java.util.Deque;
import java.util.List;
import java.util.Random;
import java.util.TreeMap;
import java.util.UUID;
import java.util.function.Supplier;
import java.util.regex.Matcher;
import java.util.regex.Pattern;
import java.util.stream.Collectors;

/**
 * A bank on Waltz, with nothing but the JDK:
 *
 * <pre>java Bank.java 100 127.0.0.1:7480</pre>
 *
 * It makes so many transfers, and names any nodes of a cluster that have the HTTP interface. bank.py is the same
 * bank, and both can share a log.
 */
public class Bank {
    private static final String PATH = "/v1/partitions/0/transactions";
    private static final int ACCOUNTS = 10;

    // The JDK reads no JSON. These answers are flat, and this bank's data has no quotes; a service takes a library.
    private static final Pattern TRANSACTION = Pattern.compile("\"id\":\\d+,[^{}]*\"data\":\"([^\"]*)\"");
    private static final Pattern ID = Pattern.compile("\"id\":(\\d+)");
    private static final Pattern MARK = Pattern.compile("\"mark\":\"(\\w+)\"");
    private static final Pattern NEWEST = Pattern.compile("\"newest\":\"(\\w+)\"");

    private final HttpClient client =
            HttpClient.newBuilder().version(HttpClient.Version.HTTP_1_1).connectTimeout(Duration.ofSeconds(2)).build();
    private final Deque<String> nodes;

    /** Balances, and how much of the log is in them. A service keeps both in one database. */
    private final TreeMap<Integer, Long> balances = new TreeMap<>();
    private String mark = "none";
    private int conflicts;

    Bank(List<String> nodes) {
        this.nodes = new ArrayDeque<>(nodes);
    }

    /** Asks until there is an answer. What has a name is appended once, however often it is sent. */
    private HttpResponse<String> ask(String query, String data) throws InterruptedException {
        while (true) {
            URI address = URI.create("http://" + nodes.peek() + PATH + "?" + query);
            HttpRequest.Builder request = HttpRequest.newBuilder(address).timeout(Duration.ofSeconds(40));
            if (data != null) {
                request.header("Content-Type", "application/octet-stream").POST(BodyPublishers.ofString(data));
            }
            try {
                HttpResponse<String> answer = client.send(request.build(), BodyHandlers.ofString());
                if (answer.statusCode() != 429 && answer.statusCode() != 503) {
                    return answer;
                }
                Thread.sleep(1000 * answer.headers().firstValueAsLong("Retry-After").orElse(1));
            } catch (IOException lost) {
                nodes.add(nodes.remove());
                Thread.sleep(50);
            }
        }
    }

    /** What is in the log has happened: nothing is decided here. */
    private void apply(String entry) {
        String[] words = entry.split(" ");
        if (words[0].equals("open")) {
            balances.put(Integer.valueOf(words[1]), Long.valueOf(words[2]));
        } else if (words[0].equals("transfer")) {
            long cents = Long.parseLong(words[3]);
            balances.merge(Integer.valueOf(words[1]), -cents, Long::sum);
            balances.merge(Integer.valueOf(words[2]), cents, Long::sum);
        }
    }

    /** Applies what is new; at least up to a transaction, if one is named. */
    private void catchUp(Long to) throws InterruptedException {
        while (true) {
            HttpResponse<String> page = ask("after=" + mark + "&wait=" + (to == null ? "0s" : "20s"), null);
            if (page.statusCode() != 200) {
                throw new IllegalStateException(page.body());
            }
            Matcher transactions = TRANSACTION.matcher(page.body());
            boolean isEmpty = true;
            while (transactions.find()) {
                apply(transactions.group(1));
                isEmpty = false;
            }
            mark = find(MARK, page);
            boolean hasAll = isEmpty || mark.equals(find(NEWEST, page));
            if (to == null ? hasAll : !mark.equals("none") && Long.parseLong(mark) >= to) {
                return;
            }
        }
    }

    private static String find(Pattern pattern, HttpResponse<String> answer) {
        Matcher found = pattern.matcher(answer.body());
        if (!found.find()) {
            throw new IllegalStateException(answer.body());
        }
        return found.group(1);
    }

    /** A transaction: its locks as a query, and its data. */
    private record Computed(String locks, String data) {}

    /** Appends what is computed from the balances, and computes it again after each conflict. */
    private boolean append(Supplier<Computed> execute) throws InterruptedException {
        String request = UUID.randomUUID().toString();
        while (true) {
            Computed computed = execute.get();
            if (computed == null) {
                return false;
            }
            String query = "request=" + request + "&at=" + mark + computed.locks();
            HttpResponse<String> answer = ask(query, computed.data());
            if (answer.statusCode() != 201 && answer.statusCode() != 409) {
                throw new IllegalStateException(answer.body());
            }
            catchUp(Long.valueOf(find(ID, answer)));
            if (answer.statusCode() == 201) {
                return true;
            }
            conflicts++;
        }
    }

    private boolean open(int account) throws InterruptedException {
        return append(() -> balances.containsKey(account)
                ? null
                : new Computed("&write=account:" + account, "open " + account + " 10000"));
    }

    private boolean transfer(int payer, int receiver, long cents) throws InterruptedException {
        // It depends on what the payer has, and only changes what the receiver has.
        String locks = "&write=account:" + payer + "&append=account:" + receiver;
        String data = "transfer " + payer + " " + receiver + " " + cents;
        return append(() -> balances.get(payer) < cents ? null : new Computed(locks, data));
    }

    public static void main(String[] arguments) throws InterruptedException {
        List<String> given = List.of(arguments);
        Bank bank = new Bank(given.subList(1, given.size()));
        bank.catchUp(null);
        for (int account = 0; account < ACCOUNTS; account++) {
            bank.open(account);
        }
        Random random = new Random();
        int transfers = Integer.parseInt(given.get(0));
        int done = 0;
        for (int i = 0; i < transfers; i++) {
            int payer = random.nextInt(ACCOUNTS);
            int receiver = (payer + 1 + random.nextInt(ACCOUNTS - 1)) % ACCOUNTS;
            done += bank.transfer(payer, receiver, 1 + random.nextInt(5000)) ? 1 : 0;
        }
        System.out.println(done + " transfers, " + (transfers - done) + " declined, " + bank.conflicts + " conflicts");
        System.out.println("balances after " + bank.mark + ": "
                + bank.balances.values().stream().map(String::valueOf).collect(Collectors.joining(" ")));
    }
}
