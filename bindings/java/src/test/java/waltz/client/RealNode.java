package waltz.client;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertTrue;
import static org.junit.jupiter.api.Assumptions.assumeTrue;

import java.io.IOException;
import java.nio.charset.StandardCharsets;
import java.nio.file.Path;
import java.util.List;
import java.util.Map;
import java.util.regex.Matcher;
import java.util.regex.Pattern;

/** A node in a process of its own. A test that creates one is skipped unless WALTZ_TEST_PROGRAM names the program. */
final class RealNode implements AutoCloseable {
    private static final String PROGRAM = System.getenv("WALTZ_TEST_PROGRAM");

    final String address;
    private final Process process;

    RealNode(Path folder, String... flags) throws IOException {
        assumeTrue(PROGRAM != null, "WALTZ_TEST_PROGRAM does not name the node's program");
        var serve = new ProcessBuilder(PROGRAM, "serve", "--init", "--listen=0", "--data=" + folder.resolve("data"));
        serve.command().addAll(List.of(flags));
        process = serve.redirectError(folder.resolve("log").toFile()).start();
        Matcher found = Pattern.compile("127\\.0\\.0\\.1:\\d+").matcher("" + process.inputReader().readLine());
        assertTrue(found.find(), "the node did not start");
        address = found.group();
    }

    static WaltzClient connect(String address) {
        return new WaltzClient(new WaltzClientConfig(Map.of("client.server", address, "client.partitions", "0")));
    }

    /** Removes the transactions of partition 0 up to this one. */
    void trim(long id) throws Exception {
        Process command = new ProcessBuilder(PROGRAM, "admin", "partition", "trim", "--partition=0", "--to=" + id,
            "--yes", "--server=" + address).redirectErrorStream(true).start();
        String output = new String(command.getInputStream().readAllBytes(), StandardCharsets.UTF_8);
        assertEquals(0, command.waitFor(), output);
    }

    @Override
    public void close() {
        process.destroyForcibly().onExit().join();
    }
}
