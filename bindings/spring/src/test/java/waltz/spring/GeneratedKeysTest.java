package waltz.spring;

import static java.nio.charset.StandardCharsets.UTF_8;
import static org.junit.jupiter.api.Assertions.assertEquals;

import java.io.ByteArrayInputStream;
import java.util.UUID;
import org.hibernate.SessionFactory;
import org.hibernate.cfg.Configuration;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.CsvSource;
import org.springframework.orm.jpa.JpaTransactionManager;

/** Trials recognize the keys that Hibernate generates, also if no annotation declares them. */
class GeneratedKeysTest {
    private static final String ORM_XML = """
        <entity-mappings xmlns="https://jakarta.ee/xml/ns/persistence/orm" version="3.1">
          <entity class="%s" name="Ticket" access="FIELD"><attributes>%s</attributes></entity>
        </entity-mappings>""";

    static class Ticket {
        Long number;
        UUID code;
    }

    @ParameterizedTest
    @CsvSource(textBlock = """
        true, <id name="code"><generated-value strategy="UUID"/></id>
        true, <id name="number"><generated-value strategy="SEQUENCE"/></id>
        true, <id name="code"/><id name="number"><generated-value strategy="SEQUENCE"/></id>
        false, <id name="number"><generated-value strategy="IDENTITY"/></id>
        false, <id name="code"/><version name="number"/>
        false, <id name="code"/><id name="number"/>
        """)
    void aGeneratorInOrmXmlIsDetected(boolean expected, String ids) {
        byte[] mapping = ORM_XML.formatted(Ticket.class.getName(), ids).getBytes(UTF_8);
        try (SessionFactory factory = new Configuration().addInputStream(new ByteArrayInputStream(mapping))
            .setProperty("hibernate.connection.url", "jdbc:h2:mem:")
            .setProperty("hibernate.cache.use_second_level_cache", "false").buildSessionFactory()) {
            assertEquals(expected, PersistenceContexts.generatesKeys(new JpaTransactionManager(factory)));
        }
    }
}
