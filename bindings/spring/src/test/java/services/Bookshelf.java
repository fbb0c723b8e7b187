package services;

import jakarta.persistence.Entity;
import jakarta.persistence.Id;
import jakarta.persistence.ManyToMany;
import java.util.HashSet;
import java.util.Set;
import waltz.client.Decision;
import waltz.client.PartitionLocalLock;

/** A many-to-many relation, whose join table Hibernate manages. */
class Bookshelf extends SmallService {
    @Entity(name = "Author")
    static class Author {
        @Id String name;
    }

    @Entity(name = "Book")
    static class Book {
        @Id String title;
        @ManyToMany Set<Author> authors = new HashSet<>();
    }

    Decision<Void> publish(String title, String authors) {
        return builder -> {
            if (entities.find(Book.class, title) == null) {
                builder.set(draft("published", title, authors).writeLock(new PartitionLocalLock("book", title)));
            }
            return null;
        };
    }

    @Override
    void apply(String event, String[] words) {
        if (event.equals("published")) {
            Book book = new Book();
            book.title = words[0];
            for (String name : words[1].split(",")) {
                Author author = new Author();
                author.name = name;
                book.authors.add(entities.merge(author));
            }
            entities.persist(book);
        }
    }
}
