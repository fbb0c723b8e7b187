package services;

import jakarta.persistence.EntityManager;
import java.util.stream.Stream;
import org.springframework.beans.factory.annotation.Autowired;
import waltz.client.Draft;

/** The base of services that share one log. The data of an event is a list of words. */
abstract class SmallService {
    @Autowired EntityManager entities;

    /** Gets the events of all services, and ignores those of the others. */
    abstract void apply(String event, String[] words);

    static Draft draft(String event, Object... words) {
        return new Draft(String.join(" ", Stream.of(words).map(String::valueOf).toList())).event(event);
    }
}
