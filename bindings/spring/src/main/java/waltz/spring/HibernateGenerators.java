package waltz.spring;

import jakarta.persistence.EntityManagerFactory;
import java.util.ArrayList;
import java.util.List;
import org.hibernate.engine.spi.SessionFactoryImplementor;
import org.hibernate.generator.Generator;
import org.hibernate.id.CompositeNestedGeneratedValueGenerator;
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

    private HibernateGenerators() {
    }

    /** Whether Hibernate generates a key or another attribute of any entity before it executes the statement. */
    static boolean anyRunsInMemory(EntityManagerFactory factory) {
        List<Generator> generators = new ArrayList<>();
        factory.unwrap(SessionFactoryImplementor.class).getMappingMetamodel()
            .forEachEntityDescriptor(entity -> collect(entity, generators));
        return generators.stream().anyMatch(HibernateGenerators::runsInMemory);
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
