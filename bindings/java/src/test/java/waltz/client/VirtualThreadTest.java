package waltz.client;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.nio.file.Files;
import java.nio.file.Path;
import java.util.concurrent.TimeUnit;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;

/** Runs {@link VirtualThreadProgram} with a single carrier thread. */
class VirtualThreadTest {
    @Test
    void waitingVirtualThreadsLeaveTheirCarrierFree(@TempDir Path folder) throws Exception {
        Path output = folder.resolve("output");
        Process program = ChildJvm.command(ChildJvm.CLASS_PATH, "-Xcheck:jni",
            "-Djdk.virtualThreadScheduler.parallelism=1", "-Djdk.virtualThreadScheduler.maxPoolSize=1",
            VirtualThreadProgram.class.getName()).redirectOutput(output.toFile()).start();
        try {
            assertTrue(program.waitFor(2, TimeUnit.MINUTES), "it hangs after printing: " + Files.readString(output));
            assertEquals(0, program.exitValue(), Files.readString(output));
        } finally {
            program.destroyForcibly().waitFor();
        }
    }
}
