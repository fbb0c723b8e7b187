package services;

import jakarta.persistence.Entity;
import jakarta.persistence.Id;
import waltz.client.Decision;
import waltz.client.PartitionLocalLock;

/** Gives a car any free bay. */
class Garage extends SmallService {
    @Entity(name = "Bay")
    static class Bay {
        @Id long id;
        String car;
    }

    Decision<Void> park(String car) {
        return builder -> {
            entities.createQuery("FROM Bay WHERE car IS NULL ORDER BY id", Bay.class).getResultList().stream()
                .findFirst().ifPresent(bay ->
                    builder.set(draft("parked", bay.id, car).writeLock(new PartitionLocalLock("bay", bay.id))));
            return null;
        };
    }

    Decision<Void> leave(String car) {
        return builder -> {
            entities.createQuery("FROM Bay WHERE car = ?1", Bay.class).setParameter(1, car).getResultList().stream()
                .findFirst().ifPresent(bay ->
                    builder.set(draft("freed", bay.id).writeLock(new PartitionLocalLock("bay", bay.id))));
            return null;
        };
    }

    @Override
    void apply(String event, String[] words) {
        if (event.equals("parked")) {
            entities.find(Bay.class, Long.valueOf(words[0])).car = words[1];
        } else if (event.equals("freed")) {
            Bay bay = new Bay();
            bay.id = Long.parseLong(words[0]);
            entities.merge(bay);
        }
    }
}
