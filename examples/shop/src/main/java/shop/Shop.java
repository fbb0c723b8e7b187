package shop;

import java.util.Map;
import java.util.Optional;
import org.springframework.http.HttpStatus;
import org.springframework.stereotype.Service;
import org.springframework.web.server.ResponseStatusException;
import tools.jackson.databind.json.JsonMapper;
import waltz.client.Decided;
import waltz.client.Draft;
import waltz.client.NotYetKnownException;
import waltz.client.PartitionLocalLock;
import waltz.client.Transaction;
import waltz.client.TransactionBuilder;
import waltz.spring.TransactionApplier;
import waltz.spring.WaltzTemplate;

/** Decides about deliveries and orders, and applies those that the log has committed. */
@Service
class Shop implements TransactionApplier {
    private static final String DELIVERED = "delivered";
    private static final String ORDERED = "ordered";
    private static final String CANCELLED = "cancelled";
    /** Whether an event adds to the stock or takes from it. */
    private static final Map<String, Integer> SIGNS = Map.of(DELIVERED, 1, ORDERED, -1, CANCELLED, 1);

    private final WaltzTemplate waltz;
    private final MovementRepository movements;
    private final StockRepository stocks;
    private final JsonMapper json;

    Shop(WaltzTemplate waltz, MovementRepository movements, StockRepository stocks, JsonMapper json) {
        this.waltz = waltz;
        this.movements = movements;
        this.stocks = stocks;
        this.json = json;
    }

    long deliver(Item item) {
        return submit(DELIVERED, item);
    }

    long order(Item item) {
        return submit(ORDERED, item);
    }

    long cancel(String product, String reference) {
        // An order never changes, so it can be read outside of the decision.
        Movement order = movements.findFirstByEventAndProductAndReference(ORDERED, product, reference)
            .orElseThrow(() -> new ResponseStatusException(HttpStatus.NOT_FOUND, "There is no such order"));
        return submit(CANCELLED, order.item());
    }

    /** Reads the stock once this instance's database contains the transaction {@code after}, if there is one. */
    Optional<Stock> stock(String product, Optional<Long> after) {
        after.ifPresent(id -> waltz.awaitApplied(product, id));
        return stocks.findById(product);
    }

    /** The repositories write in the database transaction that moves the mark, so their writes commit once. */
    @Override
    public void apply(Transaction transaction) {
        String event = String.valueOf(transaction.getEvent());
        if (!SIGNS.containsKey(event)) {
            throw new NotYetKnownException("event " + event);
        }
        Item item = json.readValue(transaction.getData(), Item.class);
        Movement movement = movements.save(new Movement(transaction.transactionId, event, item));
        Stock stock = stocks.findById(item.product()).orElseGet(() -> new Stock(item.product()));
        stock.add(SIGNS.get(event) * item.quantity(), movement.transactionId());
        stocks.save(stock);
    }

    /**
     * Appends the item and returns null, or returns the id of the transaction that has it already. The repositories
     * read one snapshot. The decision runs again if one of its write locks was changed after that snapshot.
     */
    private Long decide(TransactionBuilder builder, String event, Item item) {
        Optional<Movement> earlier =
            movements.findFirstByEventAndProductAndReference(event, item.product(), item.reference());
        if (earlier.isPresent()) {
            if (!earlier.get().item().equals(item)) {
                throw new ResponseStatusException(HttpStatus.UNPROCESSABLE_CONTENT, "The reference is in use");
            }
            return earlier.get().transactionId();
        }
        boolean isOrder = event.equals(ORDERED);
        if (isOrder && stocks.findById(item.product()).map(Stock::quantity).orElse(0L) < item.quantity()) {
            throw new ResponseStatusException(HttpStatus.CONFLICT, "Sold out");
        }
        Draft draft = new Draft(json.writeValueAsBytes(item)).event(event);
        draft.writeLock(new PartitionLocalLock(event, item.product() + "/" + item.reference()));
        // Only an order depends on the stock that it changes.
        PartitionLocalLock stock = new PartitionLocalLock("stock", item.product());
        builder.set(isOrder ? draft.writeLock(stock) : draft.appendLock(stock));
        return null;
    }

    // Plumbing

    /** Returns the id of the new transaction, or of the one that an earlier attempt has committed. */
    private long submit(String event, Item item) {
        Decided<Long> decided = waltz.submit(item.product(), builder -> decide(builder, event, item));
        long id = decided.transactionId().orElseGet(decided::value);
        // A transaction can be committed while the database is down, and a cancellation has to find its order.
        waltz.awaitApplied(item.product(), id);
        return id;
    }
}
