package shop;

import static java.nio.charset.StandardCharsets.UTF_8;

import java.time.Duration;
import java.util.Map;
import java.util.Optional;
import java.util.stream.Stream;
import org.springframework.beans.factory.annotation.Value;
import org.springframework.http.HttpStatus;
import org.springframework.stereotype.Service;
import org.springframework.web.server.ResponseStatusException;
import tools.jackson.databind.json.JsonMapper;
import waltz.client.Draft;
import waltz.client.JobTimer;
import waltz.client.PartitionLocalLock;
import waltz.client.RefusedException;
import waltz.client.Transaction;
import waltz.client.TransactionBuilder;
import waltz.client.Vault;
import waltz.spring.TransactionApplier;
import waltz.spring.WaltzTemplate;

/** Decides about deliveries and orders, and applies those that the log has committed. */
@Service
record Shop(WaltzTemplate waltz, Vault vault, MovementRepository movements, StockRepository stocks, JsonMapper json,
    @Value("${shop.time-to-pay}") Duration timeToPay) implements TransactionApplier {

    static final String DELIVERED = "delivered";
    static final String ORDERED = "ordered";
    static final String PAID = "paid";
    static final String CONFIRMED = "confirmed";
    static final String CANCELLED = "cancelled";
    static final String EXPIRED = "expired";
    static final String REPORTED = "reported";
    /** Whether an event adds to the stock or takes from it. */
    private static final Map<String, Integer> SIGNS =
        Map.of(DELIVERED, 1, ORDERED, -1, PAID, 0, CONFIRMED, 0, CANCELLED, 1, EXPIRED, 1);

    long deliver(Item item) {
        return submit(DELIVERED, item);
    }

    long order(Item item) {
        return submit(ORDERED, item);
    }

    long pay(String product, String reference, String customer, String email) {
        return submit(PAID, new Item(product, reference, ordered(product, reference).quantity(), customer, email));
    }

    long cancel(String product, String reference) {
        return submit(CANCELLED, ordered(product, reference));
    }

    void erase(String customer) {
        vault.erase(customer);
    }

    /** Reads the stock once this instance's database contains the transaction {@code after}, if there is one. */
    Optional<Stock> stock(String product, Optional<Long> after) {
        after.ifPresent(id -> waltz.awaitApplied(product, id));
        return stocks.findById(product);
    }

    /** The repositories write in the database transaction that moves the mark, so their writes commit once. */
    @Override
    public void apply(Transaction transaction) {
        String event = transaction.getEvent();
        if (SIGNS.containsKey(event)) {
            Item item = json.readValue(transaction.getData(), Item.class);
            if (item.email() != null) {
                item = item.withEmail(vault.decrypt(item.email()).map(email -> new String(email, UTF_8)).orElse(null));
            }
            movements.save(new Movement(transaction.transactionId, event, item));
            Stock stock = stocks.findById(item.product()).orElse(new Stock(item.product()));
            stock.add(SIGNS.get(event) * item.quantity(), transaction.transactionId);
            stocks.save(stock);
        } else if (event.equals(Vault.ERASED)) {
            movements.eraseEmail(new String(transaction.getData(), UTF_8));
        }
    }

    /** An order never changes, so it can be read outside of the decision. */
    private Item ordered(String product, String reference) {
        return movements.findFirstByEventAndProductAndReference(ORDERED, product, reference)
            .orElseThrow(() -> new ResponseStatusException(HttpStatus.NOT_FOUND, "There is no such order")).item();
    }

    private long submit(String event, Item item) {
        return waltz.submitOrFind(item.product(), builder -> decide(builder, event, item));
    }

    /**
     * Appends the item and returns null, or returns the id of the transaction that has it already. The repositories
     * read one snapshot. The decision runs again if one of its write locks was changed after that snapshot.
     */
    private Long decide(TransactionBuilder builder, String event, Item item) {
        Optional<Movement> earlier = movements.find(event, item);
        if (earlier.isPresent()) {
            if (!earlier.get().item().withEmail(null).equals(item.withEmail(null))) {
                throw new ResponseStatusException(HttpStatus.UNPROCESSABLE_CONTENT, "The reference is in use");
            }
            return earlier.get().transactionId();
        }

        byte[] data;
        try {
            String email = item.email() == null ? null : vault.encrypt(item.customer(), item.email().getBytes(UTF_8));
            data = json.writeValueAsBytes(item.withEmail(email));
        } catch (RefusedException erased) {
            throw new ResponseStatusException(HttpStatus.GONE, erased.getMessage());
        }
        String key = item.product() + "/" + item.reference();
        Draft draft = new Draft(data).event(event).writeLock(new PartitionLocalLock(event, key));
        JobTimer expiry = new JobTimer("expire", key);

        if (event.equals(DELIVERED)) {
            builder.set(draft);
        } else if (event.equals(ORDERED)) {
            if (stocks.findById(item.product()).map(Stock::quantity).orElse(0L) < item.quantity()) {
                throw new ResponseStatusException(HttpStatus.CONFLICT, "Sold out");
            }
            // Only orders need this lock, because more stock can't make a concurrent order sell too much.
            draft.writeLock(new PartitionLocalLock("stock", item.product()));
            builder.set(expiry.after(timeToPay, data).followedBy(draft));
        } else {
            if (Stream.of(PAID, CANCELLED, EXPIRED).anyMatch(end -> movements.find(end, item).isPresent())) {
                throw new ResponseStatusException(HttpStatus.CONFLICT, "The order is paid, cancelled or expired");
            }
            // The timer's lock decides a race between payment, cancellation and expiry.
            builder.set(expiry.cancel().followedBy(draft));
        }
        return null;
    }
}
