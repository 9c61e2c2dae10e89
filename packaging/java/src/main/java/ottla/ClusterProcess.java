package ottla;

import static java.nio.charset.StandardCharsets.UTF_8;
import static java.util.concurrent.TimeUnit.NANOSECONDS;
import static java.util.concurrent.TimeUnit.SECONDS;

import java.io.ByteArrayOutputStream;
import java.io.File;
import java.io.IOException;
import java.io.InputStream;
import java.io.OutputStream;
import java.util.ArrayDeque;
import java.util.List;
import java.util.Map;
import java.util.Queue;
import java.util.concurrent.CountDownLatch;

/**
 * An {@code ottla test-cluster} process and its protocol.
 *
 * <p>A thread matches the responses to the commands in order. A caller that is interrupted abandons its response, so
 * the next caller cannot receive it.
 *
 * <p>The process cleans up when the JVM exits and its standard input closes. A shutdown hook would stop the brokers
 * while other hooks, such as Spring's, are still closing their clients.
 */
final class ClusterProcess {
    /** The process limits the time of every command. This limit applies only if the process itself hangs. */
    private static final int TIMEOUT_SECONDS = 180;
    private static final int EXIT_TIMEOUT_SECONDS = 60;
    private static final int MAX_RESPONSE_BYTES = 16 << 20;
    private static final int MAX_STDERR_BYTES = 8 << 10;

    private final Process process;
    private final Response ready = new Response();
    /** Keeps the commands in the order of {@link #pending}. */
    private final Object stdinLock = new Object();
    private final Queue<Response> pending = new ArrayDeque<>(List.of(ready));
    /** Why no more responses will arrive. Like {@link #pending}, it is guarded by this object. */
    private String endReason;
    private final CountDownLatch bothStreamsRead = new CountDownLatch(2);
    /** Standard error, and any error that responds to no command, such as a failure to delete the data. */
    private final StringBuffer diagnostics = new StringBuffer();

    /** Not a CompletableFuture: for each thread that waits for one, JUnit's pool would start another test. */
    private static final class Response {
        private final CountDownLatch arrived = new CountDownLatch(1);
        private Map<?, ?> fields;

        void complete(Map<?, ?> fields) {
            this.fields = fields;
            arrived.countDown();
        }

        Map<?, ?> await(String action) {
            try {
                if (!arrived.await(TIMEOUT_SECONDS, SECONDS)) {
                    throw new ClusterException(action + " timed out after " + TIMEOUT_SECONDS + " s");
                }
            } catch (InterruptedException e) {
                Thread.currentThread().interrupt();
                throw new ClusterException(action + " was interrupted", e);
            }
            if (fields.containsKey("error")) {
                throw new ClusterException(action + " failed: " + fields.get("error"));
            }
            return fields;
        }
    }

    ClusterProcess(List<String> command) {
        try {
            ProcessBuilder builder = new ProcessBuilder(command);
            File temporary = new File(System.getProperty("java.io.tmpdir"));
            if (temporary.isDirectory()) {
                builder.environment().putIfAbsent("TMPDIR", temporary.getPath());
            }
            process = builder.start();
        } catch (IOException e) {
            throw new ClusterException("Cannot start ottla (OTTLA_BIN selects the binary): " + e.getMessage(), e);
        }
        startDaemon("stdout", this::readResponses);
        startDaemon("stderr", this::readStderr);
    }

    /** Returns the description of the cluster once it serves clients, or else ends the process. */
    Map<?, ?> awaitReady() {
        try {
            return ready.await("Starting the cluster");
        } catch (ClusterException e) {
            // The exit status of a failed start must not hide its cause.
            end(e.getMessage());
            close();
            throw e;
        }
    }

    Map<?, ?> call(Map<String, ?> command) {
        byte[] line = (Json.encode(command) + "\n").getBytes(UTF_8);
        Response response = new Response();
        synchronized (stdinLock) {
            try {
                if (enqueue(response)) {
                    process.getOutputStream().write(line);
                    process.getOutputStream().flush();
                }
            } catch (IOException e) {
                // The process has exited. The reader fails the response with the exit status.
            }
        }
        return response.await("Command " + command.get("command"));
    }

    private synchronized boolean enqueue(Response response) {
        if (endReason != null) {
            response.complete(Map.of("error", endReason));
            return false;
        }
        return pending.add(response);
    }

    private synchronized void deliver(Map<?, ?> fields) {
        if (!pending.isEmpty()) {
            pending.remove().complete(fields);
        } else if (fields.containsKey("error") && diagnostics.length() < MAX_STDERR_BYTES) {
            diagnostics.append(fields.get("error") + "\n");
        }
    }

    /** Fails the pending and all later commands. Returns false if they fail already. */
    private synchronized boolean end(String reason) {
        if (endReason != null) {
            return false;
        }
        endReason = reason;
        while (!pending.isEmpty()) {
            deliver(Map.of("error", reason));
        }
        return true;
    }

    /** Ends the process and waits for it, also in an interrupted thread. Throws if it may have left data behind. */
    void close() {
        boolean wasRunning = end("the cluster is closed");
        // Unlike the close command, SIGTERM does not wait behind an abandoned command. Process.destroy would also
        // close the pipes, and lose the diagnostics.
        process.toHandle().destroy();
        if (!awaitExit()) {
            process.descendants().forEach(ProcessHandle::destroyForcibly);
            process.destroyForcibly();
            throw new ClusterException("Killed ottla test-cluster: it did not exit within " + EXIT_TIMEOUT_SECONDS + " s");
        }
        if (wasRunning && process.exitValue() != 0) {
            throw new ClusterException("Closing the cluster failed: " + describeExit());
        }
    }

    /** Ignores interrupts. Process.onExit would too, but it needs the common pool, which the tests may have blocked. */
    private boolean awaitExit() {
        long deadline = System.nanoTime() + SECONDS.toNanos(EXIT_TIMEOUT_SECONDS);
        boolean wasInterrupted = false;
        while (process.isAlive() && deadline - System.nanoTime() > 0) {
            try {
                process.waitFor(deadline - System.nanoTime(), NANOSECONDS);
            } catch (InterruptedException e) {
                wasInterrupted = true;
            }
        }
        if (wasInterrupted) {
            Thread.currentThread().interrupt();
        }
        return !process.isAlive();
    }

    private String describeExit() {
        try {
            bothStreamsRead.await(5, SECONDS);
        } catch (InterruptedException e) {
            Thread.currentThread().interrupt();
        }
        return ("ottla test-cluster exited with status " + process.exitValue() + "\n" + diagnostics).strip();
    }

    private void readResponses() {
        try (InputStream stdout = process.getInputStream()) {
            ByteArrayOutputStream line = new ByteArrayOutputStream();
            for (int next; (next = stdout.read()) >= 0; ) {
                if (next == '\n') {
                    deliver(Json.decode(line.toString(UTF_8)));
                    line.reset();
                } else if (line.size() < MAX_RESPONSE_BYTES) {
                    line.write(next);
                } else {
                    throw new IOException("a response exceeds " + MAX_RESPONSE_BYTES + " bytes");
                }
            }
        } catch (IOException | ClusterException e) {
            end("cannot read the output of ottla test-cluster: " + e.getMessage());
        }
        bothStreamsRead.countDown();
        end(awaitExit() ? describeExit() : "ottla test-cluster closed its standard output");
    }

    private void readStderr() {
        try (InputStream in = process.getErrorStream()) {
            diagnostics.append(new String(in.readNBytes(MAX_STDERR_BYTES), UTF_8));
            // A full pipe would block the process.
            in.transferTo(OutputStream.nullOutputStream());
        } catch (IOException e) {
            diagnostics.append("Cannot read its standard error: " + e.getMessage());
        }
        bothStreamsRead.countDown();
    }

    private void startDaemon(String stream, Runnable reader) {
        Thread thread = new Thread(reader, "ottla-" + process.pid() + "-" + stream);
        thread.setDaemon(true);
        thread.start();
    }
}
