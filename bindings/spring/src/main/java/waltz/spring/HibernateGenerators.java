package waltz.spring;

import jakarta.persistence.EntityManagerFactory;
import java.util.ArrayList;
import java.util.List;
import java.util.Locale;
import java.util.Set;
import java.util.stream.Collectors;
import org.hibernate.engine.spi.SessionFactoryImplementor;
import org.hibernate.event.service.spi.EventListenerGroup;
import org.hibernate.event.spi.EventType;
import org.hibernate.event.spi.PreInsertEvent;
import org.hibernate.event.spi.PreInsertEventListener;
import org.hibernate.generator.Generator;
import org.hibernate.id.CompositeNestedGeneratedValueGenerator;
import org.hibernate.id.enhanced.SequenceStyleGenerator;
import org.hibernate.metamodel.mapping.EntityAssociationMapping;
import org.hibernate.metamodel.mapping.SelectableMapping;
import org.hibernate.persister.entity.EntityPersister;
import org.springframework.beans.DirectFieldAccessor;

/** Finds generators in Hibernate's metamodel, which has those of annotations and of mapping files alike. */
final class HibernateGenerators {
    /** Their values follow from the entity. They are given by name, because Hibernate 6 and 7 have different ones. */
    private static final List<String> REPEATABLE = List.of("org.hibernate.id.Assigned",
        "org.hibernate.generator.Assigned", "org.hibernate.id.ForeignGenerator",
        "org.hibernate.generator.internal.VersionGeneration");
    /** The generated parts of a composite key. Hibernate 6 has no getter for this field. */
    private static final String GENERATED_PARTS = "generationPlans";
    private static final PreInsertEventListener KEY_REPORTER = HibernateGenerators::reportKey;

    private HibernateGenerators() {
    }

    /** Whether Hibernate generates a key or another attribute of any entity before it executes the statement. */
    static boolean anyRunsInMemory(EntityManagerFactory factory) {
        List<Generator> generators = new ArrayList<>();
        factory.unwrap(SessionFactoryImplementor.class).getMappingMetamodel()
            .forEachEntityDescriptor(entity -> collect(entity, generators));
        return generators.stream().anyMatch(HibernateGenerators::runsInMemory);
    }

    /**
     * Reports each insert with a generated key. The native library can't find them all: it sees an ordinary value where
     * Hibernate has generated a UUID or used a pooled sequence, and it can't read the catalog of H2.
     */
    static void watchKeys(EntityManagerFactory factory) {
        EventListenerGroup<PreInsertEventListener> listeners = factory.unwrap(SessionFactoryImplementor.class)
            .getEventEngine().getListenerRegistry().getEventListenerGroup(EventType.PRE_INSERT);
        // A restart of the application context keeps the factory, which refuses a second listener of the same class.
        List<PreInsertEventListener> present = new ArrayList<>();
        listeners.fireEventOnEachListener(present, (listener, list) -> list.add(listener));
        if (!present.contains(KEY_REPORTER)) {
            listeners.appendListener(KEY_REPORTER);
        }
    }

    /** Returns the key column and the sequence of each entity that is a link, or of which either one is listed. */
    static List<String> allowedKeys(Set<String> listed, EntityManagerFactory factory) {
        List<EntityPersister> entities = new ArrayList<>();
        factory.unwrap(SessionFactoryImplementor.class).getMappingMetamodel().forEachEntityDescriptor(entities::add);
        Set<String> referenced = entities.stream().flatMap(entity -> targetsOf(entity).stream())
            .collect(Collectors.toSet());
        List<String> allowed = new ArrayList<>();
        entities.removeIf(entity -> !hasGeneratedKey(entity));
        for (EntityPersister entity : entities) {
            List<String> names = new ArrayList<>(List.of(keyColumnOf(entity)));
            if (entity.getGenerator() instanceof SequenceStyleGenerator generator) {
                names.add(plain(generator.getDatabaseStructure().getPhysicalName().getObjectName().getText()));
            }
            int targets = targetsOf(entity).size();
            boolean isLink = targets >= 2 && targets == entity.getNumberOfAttributeMappings()
                && !referenced.contains(entity.getEntityName());
            if (isLink || names.stream().anyMatch(name -> isListed(name, listed))) {
                allowed.addAll(names);
            }
        }
        return allowed;
    }

    /** A listed name may begin with a schema. */
    private static boolean isListed(String name, Set<String> listed) {
        return listed.stream().anyMatch(one -> one.equals(name) || one.endsWith("." + name));
    }

    /** The names of the entities that the to-one associations of an entity refer to. */
    private static List<String> targetsOf(EntityPersister entity) {
        List<String> targets = new ArrayList<>();
        entity.getAttributeMappings().forEach(attribute -> {
            if (attribute instanceof EntityAssociationMapping association) {
                targets.add(association.getAssociatedEntityMappingType().getEntityName());
            }
        });
        return targets;
    }

    private static boolean reportKey(PreInsertEvent event) {
        Batch batch = Batch.current();
        if (batch != null && hasGeneratedKey(event.getPersister())) {
            batch.onGeneratedKey(keyColumnOf(event.getPersister()));
        }
        // True would veto the insert.
        return false;
    }

    private static boolean hasGeneratedKey(EntityPersister entity) {
        Generator generator = entity.getGenerator();
        return runsInMemory(generator) || (generator != null && generator.generatedOnExecution());
    }

    /** A composite key is named by its first column. */
    private static String keyColumnOf(EntityPersister entity) {
        SelectableMapping key = entity.getIdentifierMapping().getSelectable(0);
        String table = key.getContainingTableExpression();
        return plain(table.substring(table.lastIndexOf('.') + 1) + "." + key.getSelectionExpression());
    }

    private static String plain(String identifier) {
        return identifier.replaceAll("[\"`]", "").toLowerCase(Locale.ROOT);
    }

    private static void collect(EntityPersister entity, List<Generator> generators) {
        generators.add(entity.getGenerator());
        entity.getAttributeMappings().forEach(attribute -> generators.add(attribute.getGenerator()));
    }

    private static boolean runsInMemory(Generator generator) {
        if (generator instanceof CompositeNestedGeneratedValueGenerator) {
            DirectFieldAccessor fields = new DirectFieldAccessor(generator);
            return !fields.isReadableProperty(GENERATED_PARTS)
                || !List.of().equals(fields.getPropertyValue(GENERATED_PARTS));
        }
        return generator != null && !generator.generatedOnExecution()
            && !REPEATABLE.contains(generator.getClass().getName());
    }
}
