import com.fasterxml.jackson.databind.ObjectMapper;
import java.io.IOException;
import java.net.InetAddress;
import java.net.ServerSocket;
import java.net.Socket;
import java.nio.file.*;
import java.util.*;
import java.util.concurrent.*;
import java.util.stream.*;
import org.HdrHistogram.ConcurrentHistogram;
import org.apache.kafka.clients.admin.*;
import org.apache.kafka.clients.producer.*;
import org.apache.kafka.common.serialization.ByteArraySerializer;

/**
 * Appends to three Kafka nodes and to three Waltz nodes in turns, and prints the medians.
 *
 * <p>Everything runs on loopback and on the disk of the temporary directory. Kafka is measured twice: as it
 * comes, acknowledging before any disk has a record, and with a sync of each batch. Its nodes are frozen while
 * Waltz is measured. Arguments: the program `waltz`, and how many rounds (3).
 */
public class Compare {
    record Workload(int bytes, int clients, int inFlight) {}

    record Result(double perSecond, double p50, double p99) {}

    static final List<Workload> WORKLOADS = List.of(
        new Workload(100, 1, 1), new Workload(1024, 1, 64), new Workload(100, 1, 1000), new Workload(100, 1, 20_000),
        new Workload(1024, 64, 64), new Workload(100, 64, 1024), new Workload(1024, 1000, 1000));
    static final List<String> TOPICS = List.of("kafka", "kafka-synced");
    static final int WARM_UP_SECONDS = 1, SECONDS = 3, FIRST_WARM_UP_SECONDS = 10;
    /** A node that was frozen is not to be taken for lost. */
    static final String PATIENT = """
        broker.session.timeout.ms=36000000
        controller.quorum.fetch.timeout.ms=36000000
        replica.lag.time.max.ms=36000000
        """;

    final Path directory = Files.createTempDirectory("waltz-kafka-");
    final List<Process> nodes = new ArrayList<>();
    final List<Integer> ports = freePorts(6);
    final String bootstrap = ports.stream().limit(3).map(port -> "127.0.0.1:" + port).collect(Collectors.joining(","));

    Compare() throws IOException {}

    public static void main(String[] arguments) throws Exception {
        if (arguments.length == 0) {
            System.err.println("usage: Compare.java WALTZ [ROUNDS]");
            System.exit(2);
        }
        int rounds = arguments.length > 1 ? Integer.parseInt(arguments[1]) : 3;
        var compare = new Compare();
        Runtime.getRuntime().addShutdownHook(new Thread(compare::stop));
        compare.start();
        var results = new TreeMap<String, List<Result>>();
        for (int round = 0; round < rounds; round++) {
            for (var workload : WORKLOADS) {
                for (var topic : TOPICS) {
                    var result = compare.kafka(topic, workload, WARM_UP_SECONDS);
                    // Otherwise the next contender would share the disk with the writeback of these records.
                    new ProcessBuilder("sync").start().waitFor();
                    results.computeIfAbsent(workload + topic, key -> new ArrayList<>()).add(result);
                }
                compare.signal("STOP");
                var result = compare.waltz(arguments[0], workload);
                var bare = compare.waltz(arguments[0], workload, "--bare");
                compare.signal("CONT");
                results.computeIfAbsent(workload + "bare", key -> new ArrayList<>()).add(bare);
                results.computeIfAbsent(workload + "waltz", key -> new ArrayList<>()).add(result);
            }
        }
        System.out.printf("%-40s %-14s %12s %9s %9s%n", "", "", "a second", "p50 ms", "p99 ms");
        for (var workload : WORKLOADS) {
            for (var name : List.of("waltz", "kafka", "kafka-synced", "bare")) {
                var of = results.get(workload + name);
                System.out.printf("%5d B, %,5d clients, %,6d in flight  %-14s %,12.0f %9.2f %9.2f%n", workload.bytes,
                    workload.clients, workload.inFlight, name,
                    median(of, Result::perSecond), median(of, Result::p50), median(of, Result::p99));
            }
        }
        System.exit(0);
    }

    static double median(List<Result> results, java.util.function.ToDoubleFunction<Result> figure) {
        return results.stream().mapToDouble(figure).sorted().toArray()[results.size() / 2];
    }

    static List<Integer> freePorts(int count) throws IOException {
        var sockets = new ArrayList<ServerSocket>();
        for (int i = 0; i < count; i++) sockets.add(new ServerSocket(0, 1, InetAddress.getLoopbackAddress()));
        var ports = sockets.stream().map(ServerSocket::getLocalPort).toList();
        for (var socket : sockets) socket.close();
        return ports;
    }

    /** Starts three nodes, each a broker and a controller, and lets them compile what they will run. */
    void start() throws Exception {
        var voters = IntStream.range(0, 3).mapToObj(i -> i + "@127.0.0.1:" + ports.get(3 + i)).collect(Collectors.joining(","));
        for (int i = 0; i < 3; i++) {
            var properties = directory.resolve("n" + i + ".properties");
            Files.writeString(properties, PATIENT + """
                process.roles=broker,controller
                controller.listener.names=CONTROLLER
                default.replication.factor=3
                min.insync.replicas=2
                """ + "node.id=" + i + "\ncontroller.quorum.voters=" + voters + "\nlog.dirs=" + directory.resolve("n" + i)
                + "\nlisteners=PLAINTEXT://127.0.0.1:" + ports.get(i) + ",CONTROLLER://127.0.0.1:" + ports.get(3 + i) + "\n");
            java("kafka.tools.StorageTool", "format", "-t", "waltzCompare0000000001", "-c", properties.toString()).waitFor();
            nodes.add(java("kafka.Kafka", properties.toString()));
        }
        for (int i = 0; i < 3; i++) {
            while (!listens(ports.get(i))) {
                if (!nodes.get(i).isAlive()) throw new IOException("a Kafka node ended: see " + directory + "/log");
                Thread.sleep(100);
            }
        }
        try (var admin = Admin.create(Map.of("bootstrap.servers", bootstrap))) {
            var topics = TOPICS.stream().map(name -> new NewTopic(name, 1, (short) 3)).toList();
            topics.get(1).configs(Map.of("flush.messages", "1"));
            admin.createTopics(topics).all().get();
        }
        for (var workload : WORKLOADS) kafka("kafka", workload, FIRST_WARM_UP_SECONDS);
    }

    Process java(String... arguments) throws IOException {
        var command = new ArrayList<>(List.of(ProcessHandle.current().info().command().orElse("java"), "-Xmx1g", "-cp",
            System.getProperty("java.class.path")));
        command.addAll(List.of(arguments));
        var log = ProcessBuilder.Redirect.appendTo(directory.resolve("log").toFile());
        return new ProcessBuilder(command).redirectErrorStream(true).redirectOutput(log).start();
    }

    static boolean listens(int port) {
        try (var socket = new Socket(InetAddress.getLoopbackAddress(), port)) {
            return socket.isConnected();
        } catch (IOException refused) {
            return false;
        }
    }

    /** Producers linger if each has several records in flight, and all together at least 1,000. */
    static int lingerMillis(Workload workload) {
        if (workload.inFlight < 1000 || workload.inFlight == workload.clients) return 0;
        return workload.clients == 1 ? 1 : 5;
    }

    /** A closed loop: each acknowledgement sends the next record, from the producer's own thread. */
    Result kafka(String topic, Workload workload, int warmUpSeconds) throws Exception {
        byte[] payload = new byte[workload.bytes];
        new Random(1).nextBytes(payload);
        var settings = Map.<String, Object>of("bootstrap.servers", bootstrap, "acks", "all", "batch.size",
            workload.clients == 1 ? 256 << 10 : 16 << 10, "linger.ms", lingerMillis(workload));
        var producers = new ArrayList<KafkaProducer<byte[], byte[]>>();
        try {
            for (int i = 0; i < workload.clients; i++) {
                producers.add(new KafkaProducer<>(settings, new ByteArraySerializer(), new ByteArraySerializer()));
            }
            var first = producers.stream().map(producer -> producer.send(new ProducerRecord<>(topic, payload))).toList();
            for (var sent : first) sent.get();
            long from = System.nanoTime() + warmUpSeconds * 1_000_000_000L, to = from + SECONDS * 1_000_000_000L;
            var latencies = new ConcurrentHistogram(3);
            var ended = new CountDownLatch(workload.inFlight);
            var failures = new ConcurrentLinkedQueue<Exception>();
            for (int i = 0; i < workload.inFlight; i++) {
                var producer = producers.get(i % workload.clients);
                new Callback() {
                    long sent;

                    void send() {
                        sent = System.nanoTime();
                        producer.send(new ProducerRecord<>(topic, payload), this);
                    }

                    public void onCompletion(RecordMetadata metadata, Exception failure) {
                        long now = System.nanoTime();
                        if (failure != null) failures.add(failure);
                        else if (now >= from && now < to) latencies.recordValue(now - sent);
                        if (now < to && failure == null) send();
                        else ended.countDown();
                    }
                }.send();
            }
            ended.await();
            if (!failures.isEmpty()) throw failures.peek();
            return new Result((double) latencies.getTotalCount() / SECONDS, latencies.getValueAtPercentile(50) / 1e6,
                latencies.getValueAtPercentile(99) / 1e6);
        } finally {
            producers.forEach(KafkaProducer::close);
        }
    }

    Result waltz(String program, Workload workload, String... flags) throws Exception {
        var bench = new ProcessBuilder(program, "bench", "append", "--json", "--payload", "" + workload.bytes, "--in-flight",
            "" + workload.inFlight, "--connections", "" + workload.clients, "--duration", SECONDS + "s",
            "--data", directory.toString());
        bench.command().addAll(List.of(flags));
        var process = bench.redirectError(ProcessBuilder.Redirect.INHERIT).start();
        var report = new ObjectMapper().readTree(process.getInputStream());
        if (process.waitFor() != 0) throw new IOException("waltz bench failed");
        var latency = report.get("latency");
        return new Result(report.get("committed_per_second").asDouble(), latency.get("p50_ms").asDouble(),
            latency.get("p99_ms").asDouble());
    }

    void signal(String name) throws Exception {
        for (var node : nodes) new ProcessBuilder("kill", "-" + name, "" + node.pid()).start().waitFor();
    }

    void stop() {
        for (var node : nodes) node.destroyForcibly();
        try (var files = Files.walk(directory)) {
            for (var node : nodes) node.waitFor();
            files.sorted(Comparator.reverseOrder()).forEach(path -> path.toFile().delete());
        } catch (IOException | InterruptedException | java.io.UncheckedIOException failure) {
            System.err.println("could not remove " + directory + ": " + failure);
        }
    }
}
