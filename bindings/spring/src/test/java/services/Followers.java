package services;

import jakarta.persistence.Entity;
import jakarta.persistence.GeneratedValue;
import jakarta.persistence.Id;
import jakarta.persistence.JoinColumn;
import jakarta.persistence.ManyToOne;
import jakarta.persistence.Table;
import jakarta.persistence.UniqueConstraint;
import java.time.LocalDate;
import waltz.client.Decision;
import waltz.client.PartitionLocalLock;

/** A many-to-many relation as an entity of its own, with an id from a sequence. */
class Followers extends SmallService {
    @Entity(name = "Reader")
    static class Reader {
        @Id String name;
    }

    @Entity(name = "Follow")
    @Table(uniqueConstraints = @UniqueConstraint(columnNames = {"fan", "star"}))
    static class Follow {
        @Id @GeneratedValue Long id;
        @ManyToOne @JoinColumn(name = "fan") Reader fan;
        @ManyToOne @JoinColumn(name = "star") Reader star;
        LocalDate since;
    }

    Decision<Void> follow(String fan, String star) {
        return builder -> {
            if (entities.createQuery("FROM Follow WHERE fan.name = ?1 AND star.name = ?2", Follow.class)
                .setParameter(1, fan).setParameter(2, star).getResultList().isEmpty()) {
                builder.set(draft("followed", fan, star, LocalDate.now())
                    .writeLock(new PartitionLocalLock("follow", fan + "/" + star)));
            }
            return null;
        };
    }

    @Override
    void apply(String event, String[] words) {
        if (event.equals("followed")) {
            Follow follow = new Follow();
            follow.fan = reader(words[0]);
            follow.star = reader(words[1]);
            follow.since = LocalDate.parse(words[2]);
            entities.persist(follow);
        }
    }

    private Reader reader(String name) {
        Reader reader = new Reader();
        reader.name = name;
        return entities.merge(reader);
    }
}
