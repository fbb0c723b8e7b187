package waltz.client;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.io.File;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.List;
import java.util.concurrent.TimeUnit;
import java.util.stream.Collectors;
import java.util.stream.Stream;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;

/** Jackson is an optional dependency. */
class WithoutJacksonTest {
    /** Uses an entity with its own serializer, and then asks for a typed one. */
    static final class Program {
        record Count(int count) implements EntityState<Count, Count> {
            @Override
            public Count apply(Count change) {
                return change;
            }
        }

        private Program() {
        }

        public static void main(String[] arguments) {
            try (TestCluster cluster = new TestCluster(1, 1); WaltzClient client = new WaltzClient(cluster.config())) {
                Entities<Long, String> sums = client.entities(new Sums("sum"), 1);
                sums.decide("a", sum -> Changes.of(List.of("42"), null));
                System.out.println("the sum is " + sums.read("a"));
            }
            try {
                TypedEntity.of("count", new Count(0));
            } catch (IllegalStateException missing) {
                System.out.println(missing.getMessage());
            }
        }
    }

    @Test
    void onlyTypedEntitiesNeedJackson(@TempDir Path folder) throws Exception {
        String classPath = Stream.of(ChildJvm.CLASS_PATH.split(File.pathSeparator))
            .filter(entry -> !entry.contains("jackson")).collect(Collectors.joining(File.pathSeparator));
        Path output = folder.resolve("output");
        Process program = ChildJvm.command(classPath, Program.class.getName()).redirectOutput(output.toFile()).start();
        try {
            assertTrue(program.waitFor(2, TimeUnit.MINUTES), "it hangs after printing: " + Files.readString(output));
            String printed = Files.readString(output);
            assertEquals(0, program.exitValue(), printed);
            assertTrue(printed.contains("the sum is 42") && printed.contains("add the dependency"), printed);
        } finally {
            program.destroyForcibly().waitFor();
        }
    }
}
