package ottla;

import static java.nio.charset.StandardCharsets.UTF_8;
import static java.nio.file.LinkOption.NOFOLLOW_LINKS;

import java.io.IOException;
import java.io.InputStream;
import java.io.OutputStream;
import java.nio.channels.ClosedByInterruptException;
import java.nio.channels.FileChannel;
import java.nio.file.DirectoryStream;
import java.nio.file.FileAlreadyExistsException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.nio.file.attribute.FileTime;
import java.nio.file.attribute.PosixFilePermissions;
import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.Locale;
import java.util.UUID;

/**
 * Locates the ottla binary: {@code OTTLA_BIN}, or else the one in this jar.
 *
 * <p>All JVMs of a user share one extracted copy, which is named after its digest. The copy appears atomically and is
 * never replaced, so they need no lock.
 */
final class Binary {
    private static final Duration UNUSED_RETENTION = Duration.ofDays(7);
    private static final int WRITABLE_BY_OTHERS = 0022;
    private static final int STICKY = 01000;

    private Binary() {}

    static String locate() {
        String override = System.getenv("OTTLA_BIN");
        if (override != null && !override.isEmpty()) {
            return override;
        }
        String platform = System.getProperty("os.name").toLowerCase(Locale.ROOT).replace(" ", "")
                + "-" + System.getProperty("os.arch").replace("amd64", "x86_64");
        try (InputStream digest = Binary.class.getResourceAsStream(platform + "/ottla.sha256")) {
            if (digest == null) {
                throw new ClusterException("This jar has no ottla binary for " + platform
                        + ". Set OTTLA_BIN to the path of one, or run the tests in a Linux container");
            }
            return cached(platform + "/ottla", "ottla-" + new String(digest.readNBytes(32), UTF_8)).toString();
        } catch (IOException e) {
            throw new ClusterException("Cannot extract the ottla binary: " + e.getMessage()
                    + ". Set XDG_CACHE_HOME to a directory that only you can write to, and whose parents others cannot change, or set OTTLA_BIN", e);
        }
    }

    private static synchronized Path cached(String resource, String name) throws IOException {
        int user = attribute(Path.of("/proc/self").toRealPath(), "uid");
        String cacheHome = System.getenv().getOrDefault("XDG_CACHE_HOME", "");
        List<Path> directories = List.of(
                Path.of(cacheHome.startsWith("/") ? cacheHome : System.getProperty("user.home") + "/.cache", "ottla"),
                // A container's user often has no home directory, or a read-only one.
                Path.of(System.getProperty("java.io.tmpdir"), "ottla-cache-" + user).toAbsolutePath());
        List<String> failures = new ArrayList<>();
        for (Path directory : directories) {
            try {
                Path binary = privateDirectory(directory, user).resolve(name);
                if (!Files.exists(binary)) {
                    deleteUnused(binary.getParent());
                    extract(resource, binary);
                }
                Files.setLastModifiedTime(binary, FileTime.fromMillis(System.currentTimeMillis()));
                if (Files.isExecutable(binary)) {
                    return binary;
                }
                failures.add(binary + " is not executable (is the file system mounted noexec?)");
            } catch (InterruptedException | ClosedByInterruptException e) {
                Thread.currentThread().interrupt();
                throw new ClusterException("Extracting the ottla binary was interrupted", e);
            } catch (IOException e) {
                failures.add(e.toString());
            }
        }
        throw new IOException(String.join("; ", failures));
    }

    /** Creates the directory, and rejects it if another user could put a program there or swap one of its parents. */
    private static Path privateDirectory(Path directory, int user) throws IOException {
        if (!directory.isAbsolute()) {
            throw new IOException("the user has no home directory");
        }
        Path parent = directory.getParent();
        if (!Files.isDirectory(parent)) {
            createDirectories(parent);
        }
        Path real = parent.toRealPath().resolve(directory.getFileName());
        if (!Files.exists(real, NOFOLLOW_LINKS)) {
            createDirectories(real);
        }
        // In a user namespace, root's files have another id than 0.
        int root = attribute(real.getRoot(), "uid");
        for (Path path = real; path != null; path = path.getParent()) {
            int owner = attribute(path, "uid");
            int mode = attribute(path, "mode");
            boolean isParent = !path.equals(real);
            boolean isProtected = (mode & WRITABLE_BY_OTHERS) == 0 || isParent && (mode & STICKY) != 0;
            if (!isProtected || owner != user && !(isParent && owner == root)) {
                throw new IOException("another user can modify " + path);
            }
        }
        return real;
    }

    private static void createDirectories(Path path) throws IOException {
        Files.createDirectories(path, PosixFilePermissions.asFileAttribute(PosixFilePermissions.fromString("rwx------")));
    }

    private static int attribute(Path path, String name) throws IOException {
        return (Integer) Files.getAttribute(path, "unix:" + name, NOFOLLOW_LINKS);
    }

    /** Deletes the binaries of other versions, and the partial copies of killed JVMs. */
    private static void deleteUnused(Path directory) throws IOException {
        long oldest = System.currentTimeMillis() - UNUSED_RETENTION.toMillis();
        try (DirectoryStream<Path> files = Files.newDirectoryStream(directory, "ottla-*")) {
            for (Path file : files) {
                // Unlike Files, File does not throw if another JVM has just deleted the file.
                if (file.toFile().lastModified() < oldest) {
                    file.toFile().delete();
                }
            }
        }
    }

    private static void extract(String resource, Path binary) throws IOException, InterruptedException {
        Path partial = binary.resolveSibling("ottla-" + UUID.randomUUID() + ".partial");
        try {
            write(resource, partial);
            try (FileChannel file = FileChannel.open(partial)) {
                file.force(true);
            }
            // A rename would replace a binary that is running, which could then not start its nodes.
            Files.createLink(binary, partial);
        } catch (FileAlreadyExistsException e) {
            // Another JVM has extracted the same binary.
        } finally {
            Files.deleteIfExists(partial);
        }
    }

    /**
     * Writes the file through a child process. If the JVM opened it for writing, a process that another thread starts
     * would inherit the descriptor for a moment, and executing the file would fail with ETXTBSY.
     */
    private static void write(String resource, Path file) throws IOException, InterruptedException {
        Process writer = new ProcessBuilder("/bin/sh", "-c", "umask 077 && command -p cat > \"$0\"", file.toString()).start();
        IOException failure = null;
        try (InputStream from = Binary.class.getResourceAsStream(resource); OutputStream to = writer.getOutputStream()) {
            from.transferTo(to);
        } catch (IOException e) {
            failure = e;
        }
        String errors = new String(writer.getErrorStream().readAllBytes(), UTF_8).strip();
        if (writer.waitFor() != 0 || failure != null) {
            throw new IOException("writing " + file + " failed: " + (errors.isEmpty() ? failure : errors), failure);
        }
        Files.setPosixFilePermissions(file, PosixFilePermissions.fromString("r-x------"));
    }
}
