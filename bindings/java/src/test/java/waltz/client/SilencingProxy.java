package waltz.client;

import java.io.IOException;
import java.net.InetAddress;
import java.net.ServerSocket;
import java.net.Socket;
import java.util.Set;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.atomic.AtomicLong;
import java.util.function.IntSupplier;

/** Forwards a port on loopback, and can drop all traffic of the open connections, as a firewall does. */
final class SilencingProxy implements AutoCloseable {
    private final ServerSocket listener = new ServerSocket(0, 50, InetAddress.getByName("127.0.0.1"));
    private final Set<Socket> sockets = ConcurrentHashMap.newKeySet();
    private final Set<Socket> silent = ConcurrentHashMap.newKeySet();
    private final AtomicLong forwarded = new AtomicLong();

    private interface Work {
        void run() throws IOException;
    }

    SilencingProxy(int target) throws IOException {
        this(() -> target);
    }

    /** For a server that has to know this proxy's port before it starts. */
    SilencingProxy(IntSupplier target) throws IOException {
        start(() -> {
            while (true) {
                Socket client = listener.accept();
                Socket server = new Socket(listener.getInetAddress(), target.getAsInt());
                sockets.addAll(Set.of(client, server));
                start(() -> forward(client, server));
                start(() -> forward(server, client));
            }
        });
    }

    int port() {
        return listener.getLocalPort();
    }

    /** How many connections it has accepted. */
    int connections() {
        return sockets.size() / 2;
    }

    /** How many bytes it has forwarded, in both directions. */
    long bytes() {
        return forwarded.get();
    }

    /** New connections still work. */
    void silence() {
        silent.addAll(sockets);
    }

    @Override
    public void close() throws IOException {
        listener.close();
        for (Socket socket : sockets) {
            socket.close();
        }
    }

    private void forward(Socket from, Socket to) throws IOException {
        try {
            to.setTcpNoDelay(true);
            byte[] buffer = new byte[8192];
            for (int count = 0; count >= 0 && !silent.contains(from); count = from.getInputStream().read(buffer)) {
                forwarded.addAndGet(count);
                to.getOutputStream().write(buffer, 0, count);
            }
        } finally {
            if (!silent.contains(from)) {
                to.close();
            }
        }
    }

    private static void start(Work work) {
        Thread thread = new Thread(() -> {
            try {
                work.run();
            } catch (IOException closed) {
                System.getLogger("proxy").log(System.Logger.Level.DEBUG, "a socket was closed", closed);
            }
        });
        thread.setDaemon(true);
        thread.start();
    }
}
