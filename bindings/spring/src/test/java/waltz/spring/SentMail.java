package waltz.spring;

import jakarta.persistence.Entity;
import jakarta.persistence.Id;
import jakarta.persistence.Table;

/** A row that handlers maintain. */
@Entity
@Table(name = "sent")
class SentMail {
    @Id
    int id;
    int copies;
}
