package waltz.spring;

import jakarta.persistence.Entity;
import jakarta.persistence.Id;

/** An entity with an assigned id, so that Hibernate writes it only when it flushes. */
@Entity
class Note {
    @Id
    int id;
    String text;

    Note() {
    }

    Note(int id, String text) {
        this.id = id;
        this.text = text;
    }
}
