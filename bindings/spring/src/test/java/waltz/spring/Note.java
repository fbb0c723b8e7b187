package waltz.spring;

import jakarta.persistence.Entity;
import jakarta.persistence.Id;
import jakarta.persistence.PostUpdate;
import jakarta.persistence.Transient;
import java.util.List;
import org.springframework.data.domain.DomainEvents;

/** An entity with an assigned id, so that Hibernate writes it only when it flushes. */
@Entity
class Note {
    @Id
    int id;
    String text;
    /** Spring Data publishes them when the note is saved. */
    @Transient
    List<Object> events = List.of();
    @Transient
    Runnable onUpdate = () -> { };

    Note() {
    }

    Note(int id, String text) {
        this.id = id;
        this.text = text;
    }

    @DomainEvents
    List<Object> events() {
        return events;
    }

    @PostUpdate
    void updated() {
        onUpdate.run();
    }
}
