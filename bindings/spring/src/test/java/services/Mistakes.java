package services;

import jakarta.persistence.Entity;
import jakarta.persistence.GeneratedValue;
import jakarta.persistence.Id;
import java.time.LocalDate;
import java.util.List;
import java.util.concurrent.atomic.AtomicInteger;
import waltz.client.Decision;
import waltz.client.PartitionLocalLock;

/** Makes one mistake for each event. All tests share a log, so {@code apply} only knows the current test's event. */
class Mistakes extends SmallService {
    @Entity(name = "Memo")
    static class Memo {
        @Id String name;
        String text;
    }

    @Entity(name = "Line")
    static class Line {
        @Id @GeneratedValue Long id;
        String item;
    }

    /** The log does not own this table. */
    @Entity(name = "Tariff")
    static class Tariff {
        @Id String name;
    }

    volatile String currentEvent = "";
    private final AtomicInteger lastNumber = new AtomicInteger();

    Decision<Void> createFolder(String name) {
        return builder -> {
            builder.set(draft("folder", "created", name).writeLock(new PartitionLocalLock("folder", name)));
            return null;
        };
    }

    Decision<Void> addFile(String folder, String file) {
        return builder -> {
            if (entities.find(Memo.class, folder) != null) {
                builder.set(draft("folder", "added", file).writeLock(new PartitionLocalLock("file", file)));
            }
            return null;
        };
    }

    Decision<Void> deleteFolder(String name) {
        return builder -> {
            if (entities.find(Memo.class, name) != null) {
                builder.set(draft("folder", "deleted", name).writeLock(new PartitionLocalLock("folder", name)));
            }
            return null;
        };
    }

    @Override
    void apply(String event, String[] words) {
        if (event.equals("mistakes-cleared")) {
            List.of("Memo", "Line").forEach(name -> entities.createQuery("DELETE " + name).executeUpdate());
        } else if (event.equals(currentEvent)) {
            applyWrongly(event, words);
        }
    }

    private void applyWrongly(String event, String[] words) {
        switch (event) {
            case "due-date" -> note(words[0], LocalDate.now().plusWeeks(Long.parseLong(words[0])));
            case "other-table" -> note(words[0], entities.find(Tariff.class, words[0]) != null);
            case "counter" -> note(words[0], lastNumber.incrementAndGet());
            case "generated-id" -> {
                Line line = new Line();
                line.item = words[0];
                entities.persist(line);
            }
            default -> {
                if (words[0].equals("deleted")) {
                    entities.remove(entities.find(Memo.class, words[1]));
                } else {
                    note(words[1], words[0]);
                }
            }
        }
    }

    private void note(String name, Object text) {
        Memo memo = new Memo();
        memo.name = name;
        memo.text = text.toString();
        entities.merge(memo);
    }
}
