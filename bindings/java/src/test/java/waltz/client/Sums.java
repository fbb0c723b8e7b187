package waltz.client;

import java.util.List;

/** An entity type whose state is the sum of its changes. Its serializer accepts any text, but apply only numbers. */
class Sums implements EntityType<Long, String> {
    private final String kind;

    Sums(String kind) {
        this.kind = kind;
    }

    /** Adds an amount, and returns the new sum. */
    static long add(Entities<Long, String> entities, String key, long amount) {
        return entities.decide(key, sum -> Changes.of(List.of(Long.toString(amount)), sum + amount));
    }

    @Override
    public String kind() {
        return kind;
    }

    @Override
    public Long initial() {
        return 0L;
    }

    @Override
    public Long apply(Long sum, String change) {
        return sum + Long.parseLong(change);
    }

    @Override
    public Long copy(Long sum) {
        return sum;
    }

    @Override
    public Serializer<String> changes() {
        return Serializer.UTF_8;
    }

    /** Its apply throws for an overdraft. */
    static final class Wallets extends Sums {
        Wallets() {
            super("wallet");
        }

        @Override
        public Long apply(Long sum, String change) {
            long balance = super.apply(sum, change);
            if (balance < 0) {
                throw new ArithmeticException("overdrawn by " + -balance);
            }
            return balance;
        }
    }
}
