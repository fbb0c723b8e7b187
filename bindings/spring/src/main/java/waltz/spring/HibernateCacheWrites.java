package waltz.spring;

import org.hibernate.CacheMode;
import org.hibernate.Session;
import org.hibernate.SessionEventListener;

/**
 * Lets a session put its changes into the second-level cache, but nothing that it reads. A table that a migration has
 * rewritten looks empty to an older snapshot. Waltz retries then, but a cached query or collection would stay empty.
 */
final class HibernateCacheWrites implements SessionEventListener {
    private static final long serialVersionUID = 1;

    private final transient Session session;
    private final CacheMode forChanges;

    private HibernateCacheWrites(Session session) {
        this.session = session;
        this.forChanges = session.getCacheMode();
    }

    static void restrict(Session session) {
        HibernateCacheWrites listener = new HibernateCacheWrites(session);
        // Hibernate's find reads the property, and its queries read the mode.
        session.setProperty("jakarta.persistence.cache.storeMode", CacheMode.IGNORE.getJpaStoreMode());
        session.setCacheMode(CacheMode.IGNORE);
        session.addEventListeners(listener);
    }

    @Override
    public void flushStart() {
        session.setCacheMode(forChanges);
    }

    @Override
    public void flushEnd(int entities, int collections) {
        session.setCacheMode(CacheMode.IGNORE);
    }

    @Override
    public void partialFlushStart() {
        flushStart();
    }

    @Override
    public void partialFlushEnd(int entities, int collections) {
        flushEnd(entities, collections);
    }
}
