import java.nio.charset.StandardCharsets;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.Scanner;
import java.util.stream.IntStream;
import org.pcollections.TreePMap;
import org.pcollections.TreePSet;
import tools.jackson.databind.JsonNode;
import tools.jackson.databind.ObjectMapper;
import waltz.client.Changes;
import waltz.client.Entities;
import waltz.client.EntityType;
import waltz.client.Home;
import waltz.client.Serializer;
import waltz.client.WaltzClient;
import waltz.client.WaltzClientConfig;

/**
 * The ticket service of {@code examples/src/tickets/} in Java. It has no database, and shares its log with Rust and
 * Python. It reads the commands of {@code examples/src/tickets/commands.rs} from standard input. Set WALTZ_SERVER.
 * It needs Jackson and PCollections.
 */
public final class Tickets {
    private static final ObjectMapper MAPPER = new ObjectMapper();

    private final Entities<Show, Change> shows;
    private final Entities<Account, Change> accounts;

    private Tickets(WaltzClient client) {
        shows = client.entities(new Shows(), 4);
        accounts = client.entities(new Accounts(), 4);
    }

    /** A change as Rust writes an enum: an object whose only field is named after the variant. */
    record Change(String name, JsonNode value) {
        static final Serializer<Change> JSON = new Serializer<>() {
            @Override
            public byte[] serialize(Change change) {
                return UTF_8.serialize(MAPPER.createObjectNode().set(change.name, change.value).toString());
            }

            @Override
            public Change deserialize(byte[] bytes) {
                var field = MAPPER.readTree(bytes).properties().iterator().next();
                return new Change(field.getKey(), field.getValue());
            }
        };

        static Change of(String name, Object... fields) {
            return new Change(name, MAPPER.valueToTree(fields.length == 1 ? fields[0] : fields));
        }

        <T> Changes<Change, T> onlyIf(boolean isDue, T result) {
            return isDue ? Changes.of(List.of(this), result) : Changes.none(result);
        }
    }

    record Ticket(String customer, int seat, String stage) {
    }

    /** A show is immutable. A change makes a new show, which shares most of its collections with this one. */
    record Show(long price, TreePSet<Integer> free, TreePMap<Long, Ticket> tickets) {
        Ticket ticket(long order) {
            return tickets.getOrDefault(order, new Ticket("", 0, ""));
        }

        /** The caller learns whether the order has or had a seat. */
        Changes<Change, Boolean> reserve(long order, String customer) {
            if (tickets.containsKey(order) || free.isEmpty()) {
                return Changes.none(tickets.containsKey(order));
            }
            return Changes.of(List.of(Change.of("Reserved", order, customer, free.first())), true);
        }

        /** Moves an order on if it is at the stage {@code before}. The caller gets the stage that it was at. */
        Changes<Change, String> move(long order, String before, String after) {
            String stage = ticket(order).stage;
            return Change.of("Moved", order, after).onlyIf(stage.equals(before), stage);
        }
    }

    /** A snapshot of a show, with the collections that Jackson can read. */
    record StoredShow(long price, List<Integer> free, Map<Long, Ticket> tickets) {
        static final Serializer<Show> JSON = new Serializer<>() {
            @Override
            public byte[] serialize(Show show) {
                StoredShow stored = new StoredShow(show.price, List.copyOf(show.free), show.tickets);
                return UTF_8.serialize(MAPPER.valueToTree(stored).toString());
            }

            @Override
            public Show deserialize(byte[] bytes) {
                StoredShow stored = MAPPER.readValue(bytes, StoredShow.class);
                return new Show(stored.price, TreePSet.from(stored.free), TreePMap.from(stored.tickets));
            }
        };
    }

    static final class Shows implements EntityType<Show, Change> {
        @Override
        public String kind() {
            return "show";
        }

        @Override
        public Show initial() {
            return new Show(0, TreePSet.empty(), TreePMap.empty());
        }

        @Override
        public Show apply(Show show, Change change) {
            JsonNode fields = change.value;
            return switch (change.name) {
                case "Announced" -> {
                    var seats = IntStream.rangeClosed(1, fields.get(0).asInt()).boxed().toList();
                    yield new Show(fields.get(1).asLong(), TreePSet.from(seats), show.tickets);
                }
                case "Reserved" -> {
                    Ticket ticket = new Ticket(fields.get(1).asString(), fields.get(2).asInt(), "Reserved");
                    long order = fields.get(0).asLong();
                    yield new Show(show.price, show.free.minus(ticket.seat), show.tickets.plus(order, ticket));
                }
                case "Moved" -> {
                    long order = fields.get(0).asLong();
                    Ticket before = show.tickets.get(order);
                    Ticket ticket = new Ticket(before.customer, before.seat, fields.get(1).asString());
                    var free = ticket.stage.equals("Released") ? show.free.plus(ticket.seat) : show.free;
                    yield new Show(show.price, free, show.tickets.plus(order, ticket));
                }
                default -> throw new IllegalArgumentException("unknown change " + change);
            };
        }

        @Override
        public Show copy(Show show) {
            return show;
        }

        @Override
        public Optional<Snapshots<Show>> snapshots() {
            return Optional.of(new Snapshots<>(1, StoredShow.JSON));
        }

        @Override
        public Serializer<Change> changes() {
            return Change.JSON;
        }
    }

    record Account(long balance, boolean isOpen, Map<Long, String> payments) {
        /** Pays or refunds an order, once. The caller learns whether the box office has the money. */
        Changes<Change, Boolean> settle(long order, String stage, long price) {
            if (stage.equals("Reserved") && !payments.containsKey(order)) {
                return balance >= price ? transfer(order, price, "Paid") : transfer(order, 0, "Refused");
            }
            boolean isPaid = "Paid".equals(payments.get(order));
            return stage.equals("Returned") && isPaid ? transfer(order, -price, "Refunded") : Changes.none(isPaid);
        }

        private static Changes<Change, Boolean> transfer(long order, long amount, String payment) {
            var customer = List.of(Change.of("Booked", -amount), Change.of("Settled", order, payment));
            return new Changes<>(List.of(customer, List.of(Change.of("Booked", amount))), payment.equals("Paid"));
        }
    }

    static final class Accounts implements EntityType<Account, Change> {
        @Override
        public String kind() {
            return "account";
        }

        @Override
        public Home home() {
            return Home.constant("bank");
        }

        @Override
        public Account initial() {
            return new Account(0, false, new HashMap<>());
        }

        @Override
        public Account apply(Account account, Change change) {
            return switch (change.name) {
                case "Opened" -> new Account(change.value.asLong(), true, account.payments);
                case "Booked" -> new Account(account.balance + change.value.asLong(), account.isOpen, account.payments);
                case "Settled" -> {
                    account.payments.put(change.value.get(0).asLong(), change.value.get(1).asString());
                    yield account;
                }
                default -> throw new IllegalArgumentException("unknown change " + change);
            };
        }

        @Override
        public Account copy(Account account) {
            return new Account(account.balance, account.isOpen, new HashMap<>(account.payments));
        }

        @Override
        public Serializer<Change> changes() {
            return Change.JSON;
        }
    }

    /** Moves the money that an order waits for, and tells its show. Any instance can repeat this. */
    private void finish(String show, long order) {
        Show state = shows.read(show);
        Ticket ticket = state.ticket(order);
        if (List.of("Reserved", "Returned").contains(ticket.stage)) {
            boolean isPaid = accounts.decideTogether(List.of(ticket.customer, "box office"),
                both -> both.get(0).settle(order, ticket.stage, state.price));
            shows.decide(show, it -> it.move(order, ticket.stage, isPaid ? "Sold" : "Released"));
        }
    }

    private String buy(String show, long order, String customer) {
        if (!shows.decide(show, it -> it.reserve(order, customer))) {
            return "sold out";
        }
        finish(show, order);
        Ticket ticket = shows.read(show).ticket(order);
        return ticket.stage.equals("Sold") ? "seat " + ticket.seat : "no ticket";
    }

    private String refund(String show, long order) {
        if (!List.of("Sold", "Returned").contains(shows.decide(show, it -> it.move(order, "Sold", "Returned")))) {
            return "no ticket";
        }
        finish(show, order);
        return "ok";
    }

    private String answer(String[] words) {
        return switch (words[0]) {
            case "announce" -> {
                Change announced = Change.of("Announced", Integer.parseUnsignedInt(words[2]), Long.valueOf(words[3]));
                yield shows.decide(words[1], it -> announced.onlyIf(it.price == 0, "ok"));
            }
            case "open" ->
                accounts.decide(words[1], it -> Change.of("Opened", Long.valueOf(words[2])).onlyIf(!it.isOpen, "ok"));
            case "buy" -> buy(words[1], Long.parseUnsignedLong(words[2]), words[3]);
            case "refund" -> refund(words[1], Long.parseUnsignedLong(words[2]));
            case "balance" -> String.valueOf(accounts.read(words[1]).balance);
            default -> throw new IllegalArgumentException("unknown command " + words[0]);
        };
    }

    public static void main(String[] arguments) {
        try (WaltzClient client = new WaltzClient(new WaltzClientConfig(Map.of("client.log", "tickets")))) {
            Tickets tickets = new Tickets(client);
            Scanner lines = new Scanner(System.in, StandardCharsets.UTF_8);
            while (lines.hasNextLine()) {
                try {
                    System.out.println(tickets.answer(lines.nextLine().split(",")));
                } catch (RuntimeException error) {
                    System.out.println("failed: " + error);
                }
            }
        }
    }
}
