import java.math.BigDecimal;
import java.nio.charset.StandardCharsets;
import java.time.Duration;
import java.util.List;
import java.util.Map;
import java.util.Scanner;
import waltz.client.Changes;
import waltz.client.Entities;
import waltz.client.EntityRef;
import waltz.client.EntityState;
import waltz.client.JobTimer;
import waltz.client.NamedRequest;
import waltz.client.RepeatedException;
import waltz.client.TypedEntity;
import waltz.client.WaltzClient;
import waltz.client.WaltzClientConfig;

/**
 * The core of the marketplace in Java. It shares its log with the Python service, which pays and expires its orders.
 * The entities declare every change, and keep only the state that this program decides on.
 *
 * <p>It reads the commands of {@code README.md} from standard input. Set WALTZ_SERVER. It needs Jackson.
 */
public final class Marketplace {
    private static final Duration TIME_TO_CONFIRM = Duration.ofMinutes(15);
    private static final BigDecimal ZERO = new BigDecimal("0.00");

    sealed interface ListingChange { }
    record Listed(String seller, BigDecimal price, int units) implements ListingChange { }
    record Taken(int units) implements ListingChange { }
    record Returned(int units) implements ListingChange { }

    record Listing(String seller, BigDecimal price, int stock) implements EntityState<Listing, ListingChange> {
        @Override
        public Listing apply(ListingChange change) {
            return switch (change) {
                case Listed listed -> new Listing(listed.seller, listed.price, listed.units);
                case Taken(int units) -> new Listing(seller, price, stock - units);
                case Returned(int units) -> new Listing(seller, price, stock + units);
            };
        }
    }

    sealed interface WalletChange { }
    record Credited(BigDecimal amount) implements WalletChange { }
    record Debited(BigDecimal amount) implements WalletChange { }

    record Wallet(BigDecimal balance) implements EntityState<Wallet, WalletChange> {
        @Override
        public Wallet apply(WalletChange change) {
            return switch (change) {
                case Credited(BigDecimal amount) -> new Wallet(balance.add(amount));
                case Debited(BigDecimal amount) -> new Wallet(balance.subtract(amount));
            };
        }
    }

    sealed interface OrderChange { }
    record Placed(String buyer, String seller, String item, int units, BigDecimal prepaid, BigDecimal due)
        implements OrderChange { }
    record Confirmed(String card, String address) implements OrderChange { }
    record Paid() implements OrderChange { }
    record Refunded() implements OrderChange { }
    record Expired() implements OrderChange { }

    record Order(BigDecimal due) implements EntityState<Order, OrderChange> {
        @Override
        public Order apply(OrderChange change) {
            return change instanceof Placed placed ? new Order(placed.due) : this;
        }
    }

    private final WaltzClient client;
    private final Entities<Listing, ListingChange> listings;
    private final Entities<Wallet, WalletChange> wallets;
    private final Entities<Order, OrderChange> orders;

    private Marketplace(WaltzClient client) {
        this.client = client;
        listings = client.entities(TypedEntity.of("listing", new Listing("", ZERO, 0)), 1);
        wallets = client.entities(TypedEntity.of("wallet", new Wallet(ZERO)), 1);
        orders = client.entities(TypedEntity.of("order", new Order(ZERO)), 1);
    }

    private void list(String item, String seller, BigDecimal price, int units) {
        var request = NamedRequest.of("list/" + item).fingerprint(seller + " " + price + " " + units);
        listings.decide(item, request, listing -> Changes.of(List.of(new Listed(seller, price, units)), null));
    }

    private void deposit(String owner, String id, BigDecimal amount) {
        var request = NamedRequest.of("deposit/" + owner + "/" + id).fingerprint(amount.toString());
        wallets.decide(owner, request, wallet -> Changes.of(List.of(new Credited(amount)), null));
    }

    /** Takes the stock, spends what the buyer's wallet has, places the order and starts its timer, all atomically. */
    private void checkout(String id, String buyer, String item, int units) {
        var request = NamedRequest.of("checkout/" + id).fingerprint(buyer + " " + item + " " + units);
        EntityRef<Listing, ListingChange> listing = listings.entity(item);
        EntityRef<Wallet, WalletChange> wallet = wallets.entity(buyer);
        EntityRef<Order, OrderChange> order = orders.entity(id);
        client.decide(List.of(listing, wallet, order), request, context -> {
            Listing offer = context.state(listing);
            if (units < 1 || units > offer.stock) {
                throw new IllegalStateException("not in stock");
            }
            BigDecimal total = offer.price.multiply(BigDecimal.valueOf(units));
            BigDecimal prepaid = total.min(context.state(wallet).balance);
            context.change(listing, new Taken(units)).change(wallet, new Debited(prepaid));
            context.change(order, new Placed(buyer, offer.seller, item, units, prepaid, total.subtract(prepaid)));
            context.attachments().followedBy(new JobTimer("expire", id).after(TIME_TO_CONFIRM, new byte[0]));
            return null;
        });
    }

    private String execute(String[] words) {
        switch (words[0]) {
            case "list":
                once(() -> list(words[1], words[2], money(words[3]), Integer.parseUnsignedInt(words[4])));
                return "stock " + listings.read(words[1]).stock;
            case "deposit":
                once(() -> deposit(words[1], words[2], money(words[3])));
                return "balance " + wallets.read(words[1]).balance;
            case "checkout":
                once(() -> checkout(words[1], words[2], words[3], Integer.parseInt(words[4])));
                return "due " + orders.read(words[1]).due;
            default:
                throw new IllegalArgumentException("unknown command " + words[0]);
        }
    }

    private static BigDecimal money(String text) {
        if (!text.matches("\\d{1,9}(\\.\\d\\d?)?")) {
            throw new IllegalArgumentException(text + " is not an amount");
        }
        return new BigDecimal(text).setScale(2);
    }

    private static void once(Runnable request) {
        try {
            request.run();
        } catch (RepeatedException repeated) {
            // A repeated request has succeeded too.
        }
    }

    public static void main(String[] arguments) {
        try (WaltzClient client = new WaltzClient(new WaltzClientConfig(Map.of("client.log", "marketplace")))) {
            Marketplace market = new Marketplace(client);
            Scanner lines = new Scanner(System.in, StandardCharsets.UTF_8);
            while (lines.hasNextLine()) {
                try {
                    System.out.println(market.execute(lines.nextLine().split(" ")));
                } catch (RuntimeException error) {
                    System.out.println("failed: " + error.getMessage());
                }
            }
        }
    }
}
