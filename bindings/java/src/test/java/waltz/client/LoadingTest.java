package waltz.client;

import static org.junit.jupiter.api.Assertions.assertEquals;

import java.nio.charset.StandardCharsets;
import java.nio.file.Path;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;

/** The native library works whichever thread has loaded it. */
class LoadingTest {
    private static final int THREADS = 20;

    @Test
    void theLibraryOutlivesTheThreadThatLoadedIt(@TempDir Path folder) throws Exception {
        Process child = ChildJvm.command(ChildJvm.CLASS_PATH, Child.class.getName()).directory(folder.toFile()).start();
        String output = new String(child.getInputStream().readAllBytes(), StandardCharsets.UTF_8);
        assertEquals(0, child.waitFor(), output);
        assertEquals(THREADS, output.lines().filter("partition 0"::equals).count(), output);
    }

    /** Runs in a JVM of its own, which has not loaded the library yet. */
    static final class Child {
        private Child() {
        }

        public static void main(String[] arguments) throws InterruptedException {
            for (int count = 0; count < THREADS; count++) {
                Thread thread = new Thread(() -> System.out.println("partition " + WaltzClient.partitionOf("key", 1)));
                thread.start();
                thread.join();
            }
        }
    }
}
