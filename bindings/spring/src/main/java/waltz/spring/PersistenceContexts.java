package waltz.spring;

import jakarta.persistence.CacheRetrieveMode;
import jakarta.persistence.EntityManager;
import jakarta.persistence.EntityManagerFactory;
import jakarta.persistence.PersistenceException;
import java.util.List;
import java.util.Locale;
import java.util.Set;
import java.util.TreeSet;
import org.hibernate.CacheMode;
import org.hibernate.Session;
import org.hibernate.engine.spi.SessionImplementor;
import org.hibernate.event.spi.EventSource;
import org.hibernate.metamodel.model.domain.JpaMetamodel;
import org.springframework.dao.support.DataAccessUtils;
import org.springframework.orm.jpa.EntityManagerHolder;
import org.springframework.orm.jpa.JpaTransactionManager;
import org.springframework.orm.jpa.vendor.HibernateJpaDialect;
import org.springframework.transaction.PlatformTransactionManager;
import org.springframework.transaction.support.TransactionSynchronizationManager;
import org.springframework.util.ClassUtils;

/** Operations on the JPA persistence contexts of the current thread. Without JPA they do nothing. */
final class PersistenceContexts {
    private static final boolean HAS_JPA =
        isPresent("jakarta.persistence.EntityManager") && isPresent("org.springframework.orm.jpa.EntityManagerHolder");
    private static final boolean HAS_HIBERNATE = HAS_JPA && isPresent("org.hibernate.engine.spi.SessionImplementor");

    private PersistenceContexts() {
    }

    static void flush() {
        if (HAS_JPA) {
            for (EntityManager manager : Jpa.bound()) {
                manager.flush();
            }
        }
    }

    /** Detaches all entities, so that the next read goes to the database. */
    static void clear() {
        if (HAS_JPA) {
            for (EntityManager manager : Jpa.bound()) {
                manager.clear();
            }
        }
    }

    /** The second-level cache does not know what other instances have applied, or what a snapshot contains. */
    static void bypassSharedCache() {
        if (HAS_JPA) {
            for (EntityManager manager : Jpa.bound()) {
                bypassSharedCache(manager);
            }
        }
    }

    static void bypassSharedCache(EntityManager manager) {
        // Hibernate's find reads the property, and ignores setCacheRetrieveMode.
        manager.setProperty("jakarta.persistence.cache.retrieveMode", CacheRetrieveMode.BYPASS);
        if (HAS_HIBERNATE && manager.getDelegate() instanceof Session session) {
            HibernateCacheWrites.restrict(session);
        }
    }

    static boolean usesHibernate(PlatformTransactionManager manager) {
        return HAS_HIBERNATE && manager instanceof JpaTransactionManager jpa
            && jpa.getJpaDialect() instanceof HibernateJpaDialect;
    }

    /**
     * Returns the connection that an open-in-view session holds between transactions. Hibernate takes another one
     * when it needs it. No transaction may be active.
     */
    static void releaseConnections() {
        if (HAS_HIBERNATE) {
            for (EntityManager manager : Jpa.bound()) {
                if (manager.getDelegate() instanceof SessionImplementor session) {
                    session.getJdbcCoordinator().getLogicalConnection().manualDisconnect();
                }
            }
        }
    }

    /** Keeps Hibernate from updating its caches and calling its post-commit listeners before the real commit. */
    static void deferCompletion(DeferredHooks deferred) {
        if (HAS_HIBERNATE) {
            for (EntityManager manager : Jpa.bound()) {
                if (manager.getDelegate() instanceof EventSource session
                    && session.getActionQueue().hasAfterTransactionActions()) {
                    // The session reads nothing more, and its changes go into the cache after the commit.
                    session.setCacheMode(CacheMode.PUT);
                    deferred.addFirst(HibernateCompletion.take(session.getActionQueue()));
                }
            }
        }
    }

    /** Whether JPA can generate an entity's key without the database, as for a UUID or from a pooled sequence. */
    static boolean generatesKeys(PlatformTransactionManager manager) {
        return HAS_JPA && Jpa.generatesKeys(manager);
    }

    /**
     * Makes Hibernate report the generated keys that it inserts to the current {@link Batch}. Returns the columns and
     * sequences that may be generated, in lower case: the listed ones, their counterparts, and those of link entities.
     */
    static Set<String> watchGeneratedKeys(PlatformTransactionManager manager, List<String> listed) {
        Set<String> names = new TreeSet<>();
        listed.forEach(name -> names.add(name.toLowerCase(Locale.ROOT)));
        if (HAS_HIBERNATE && manager instanceof JpaTransactionManager jpa
            && jpa.getEntityManagerFactory().getMetamodel() instanceof JpaMetamodel) {
            HibernateGenerators.watchKeys(jpa.getEntityManagerFactory());
            names.addAll(HibernateGenerators.allowedKeys(names, jpa.getEntityManagerFactory()));
        }
        return names;
    }

    /** Converts an exception of JPA to Spring's, and returns any other one as it is. */
    static Throwable translate(PlatformTransactionManager manager, Throwable error) {
        return HAS_JPA ? Jpa.translate(manager, error) : error;
    }

    private static boolean isPresent(String className) {
        return ClassUtils.isPresent(className, PersistenceContexts.class.getClassLoader());
    }

    /** A class of its own, so that it is loaded only if JPA is present. */
    private static final class Jpa {
        static boolean generatesKeys(PlatformTransactionManager manager) {
            if (!(manager instanceof JpaTransactionManager jpa)) {
                return false;
            }
            // JPA's own metamodel has no generators, so another provider is assumed to have some.
            EntityManagerFactory factory = jpa.getEntityManagerFactory();
            boolean isHibernate = HAS_HIBERNATE && factory.getMetamodel() instanceof JpaMetamodel;
            return !isHibernate || HibernateGenerators.anyRunsInMemory(factory);
        }

        static Throwable translate(PlatformTransactionManager manager, Throwable error) {
            return error instanceof PersistenceException failure && manager instanceof JpaTransactionManager jpa
                ? DataAccessUtils.translateIfNecessary(failure, jpa.getJpaDialect()) : error;
        }

        static List<EntityManager> bound() {
            return TransactionSynchronizationManager.getResourceMap().values().stream()
                .filter(EntityManagerHolder.class::isInstance)
                .map(holder -> ((EntityManagerHolder) holder).getEntityManager()).toList();
        }
    }
}
