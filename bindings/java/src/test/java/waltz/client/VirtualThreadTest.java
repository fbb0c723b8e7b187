package waltz.client;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertTrue;
import static org.junit.jupiter.api.Assumptions.assumeTrue;

import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.Optional;
import java.util.concurrent.TimeUnit;
import java.util.regex.Matcher;
import java.util.regex.Pattern;
import java.util.stream.Stream;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;

/** Runs {@link VirtualThreadProgram} on Java 21 or later, with a single carrier thread. */
class VirtualThreadTest {
    private static final int FIRST_VERSION = 21;
    private static final Pattern VERSION = Pattern.compile("JAVA_VERSION=\"(\\d+)");

    /** The JDK in {@code WALTZ_TEST_JDK}, this one, or one that is installed beside this one. */
    private static Optional<Path> findJdk() throws IOException {
        String named = System.getenv("WALTZ_TEST_JDK");
        if (named != null) {
            return Optional.of(Path.of(named));
        }
        Path own = Path.of(System.getProperty("java.home"));
        try (Stream<Path> siblings = Files.list(own.getParent())) {
            return Stream.concat(Stream.of(own), siblings.sorted()).filter(VirtualThreadTest::isRecent).findFirst();
        }
    }

    private static boolean isRecent(Path jdk) {
        try {
            Matcher version = VERSION.matcher(Files.readString(jdk.resolve("release")));
            return version.find() && Integer.parseInt(version.group(1)) >= FIRST_VERSION;
        } catch (IOException notAJdk) {
            return false;
        }
    }

    @Test
    void waitingVirtualThreadsLeaveTheirCarrierFree(@TempDir Path folder) throws Exception {
        Optional<Path> jdk = findJdk();
        String missing = "set WALTZ_TEST_JDK to the folder of a JDK 21 or later";
        assertTrue(jdk.isPresent() || System.getenv("CI") == null, missing);
        assumeTrue(jdk.isPresent(), missing);
        Path output = folder.resolve("output");
        Process program = new ProcessBuilder(jdk.get().resolve("bin/java").toString(), "-Xcheck:jni",
            "--enable-native-access=ALL-UNNAMED", "-Djdk.virtualThreadScheduler.parallelism=1",
            "-Djdk.virtualThreadScheduler.maxPoolSize=1", "-cp", System.getProperty("java.class.path"),
            VirtualThreadProgram.class.getName()).redirectErrorStream(true).redirectOutput(output.toFile()).start();
        try {
            assertTrue(program.waitFor(2, TimeUnit.MINUTES), "it hangs after printing: " + Files.readString(output));
            assertEquals(0, program.exitValue(), Files.readString(output));
        } finally {
            program.destroyForcibly().waitFor();
        }
    }
}
