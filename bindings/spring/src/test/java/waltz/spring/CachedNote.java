package waltz.spring;

import jakarta.persistence.Cacheable;
import jakarta.persistence.Entity;
import jakarta.persistence.Id;
import jakarta.persistence.Table;

/** The rows of {@link Note}, through the second-level cache. */
@Entity
@Table(name = "note")
@Cacheable
class CachedNote {
    @Id
    int id;
    String text;
}
