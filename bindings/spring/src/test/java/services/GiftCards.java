package services;

import jakarta.persistence.Entity;
import jakarta.persistence.Id;
import jakarta.persistence.Version;
import waltz.client.Decision;
import waltz.client.PartitionLocalLock;

/** Payments whose data is only the amount. The event's name says which card pays. */
class GiftCards extends SmallService {
    private static final String PAID_WITH = "paid-with-";

    @Entity(name = "GiftCard")
    static class GiftCard {
        @Id String code;
        @Version Long version;
        long cents;
    }

    Decision<Void> pay(String code, long cents) {
        return builder -> {
            if (entities.find(GiftCard.class, code).cents >= cents) {
                builder.set(draft(PAID_WITH + code, cents).writeLock(new PartitionLocalLock("card", code)));
            }
            return null;
        };
    }

    @Override
    void apply(String event, String[] words) {
        if (event.equals("card-sold")) {
            GiftCard card = new GiftCard();
            card.code = words[0];
            card.cents = Long.parseLong(words[1]);
            entities.persist(card);
        } else if (event.startsWith(PAID_WITH)) {
            entities.find(GiftCard.class, event.substring(PAID_WITH.length())).cents -= Long.parseLong(words[0]);
        }
    }
}
