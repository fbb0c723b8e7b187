import java.sql.Connection;
import java.sql.PreparedStatement;
import java.sql.SQLException;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.concurrent.CompletableFuture;
import java.util.stream.IntStream;
import waltz.client.Changes;
import waltz.client.Entities;
import waltz.client.EntityType;
import waltz.client.ReadModel;
import waltz.client.Serializer;

/** The accounts as entities, for both services in Java. The state is the balance, and a change is an amount. */
final class Accounts implements EntityType<Long, Long>, Serializer<Long> {
    private static final String POST_ALL = """
        UPDATE accounts SET cents = cents + change
        FROM unnest(?::int[], ?::bigint[]) AS posted (account, change) WHERE id = account""";
    private static final int READERS = 8;

    @Override
    public String kind() {
        return "account";
    }

    @Override
    public Long initial() {
        return 0L;
    }

    @Override
    public Long apply(Long balance, Long cents) {
        return balance + cents;
    }

    @Override
    public Long copy(Long balance) {
        return balance;
    }

    @Override
    public Serializer<Long> changes() {
        return this;
    }

    @Override
    public byte[] serialize(Long cents) {
        return UTF_8.serialize(cents.toString());
    }

    @Override
    public Long deserialize(byte[] json) {
        return Long.valueOf(UTF_8.deserialize(json));
    }

    static Instance.Transfer transfers(Entities<Long, Long> accounts, Instance.Settings settings) {
        if (settings.kind().equals("entities")) {
            readAll(accounts, settings.accounts());
        }
        return (payer, payee) ->
            accounts.decideTogether(List.of(Integer.toString(payer), Integer.toString(payee)), Accounts::decide);
    }

    static ReadModel readModel() {
        return ReadModel.ofBatches(new Accounts(), Accounts::post);
    }

    static void refuseTransfer(int payer, int payee) {
        throw new UnsupportedOperationException("a read model makes no transfers");
    }

    private static Changes<Long, Void> decide(List<Long> balances) {
        Instance.DECISIONS.increment();
        return balances.get(0) > 0 ? new Changes<>(List.of(List.of(-1L), List.of(1L)), null) : Changes.none(null);
    }

    private static void readAll(Entities<Long, Long> accounts, int highest) {
        List<CompletableFuture<Void>> readers = IntStream.range(0, READERS).mapToObj(first ->
            CompletableFuture.runAsync(() -> {
                for (int id = first; id <= highest; id += READERS) {
                    accounts.read(Integer.toString(id));
                }
            }, reader -> new Thread(reader).start())).toList();
        readers.forEach(CompletableFuture::join);
    }

    private static void post(List<Map.Entry<String, Long>> changes, Connection rows) throws SQLException {
        Map<Integer, Long> sums = new HashMap<>();
        changes.forEach(change -> sums.merge(Integer.valueOf(change.getKey()), change.getValue(), Long::sum));
        try (PreparedStatement statement = rows.prepareStatement(POST_ALL)) {
            statement.setObject(1, sums.keySet().stream().mapToInt(Integer::intValue).toArray());
            statement.setObject(2, sums.values().stream().mapToLong(Long::longValue).toArray());
            statement.execute();
        }
    }
}
