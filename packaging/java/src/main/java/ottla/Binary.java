package ottla;

import static java.nio.charset.StandardCharsets.UTF_8;
import static java.nio.file.LinkOption.NOFOLLOW_LINKS;
import static java.nio.file.StandardOpenOption.CREATE_NEW;
import static java.nio.file.StandardOpenOption.DELETE_ON_CLOSE;
import static java.nio.file.StandardOpenOption.WRITE;

import java.io.FileInputStream;
import java.io.IOException;
import java.io.InputStream;
import java.io.OutputStream;
import java.nio.channels.ClosedByInterruptException;
import java.nio.channels.FileChannel;
import java.nio.file.DirectoryStream;
import java.nio.file.FileAlreadyExistsException;
import java.nio.file.Files;
import java.nio.file.NoSuchFileException;
import java.nio.file.Path;
import java.nio.file.attribute.FileTime;
import java.nio.file.attribute.PosixFilePermissions;
import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.Locale;
import java.util.Objects;
import java.util.Set;
import java.util.UUID;
import java.util.stream.Stream;

/**
 * Locates the ottla binary: {@code OTTLA_BIN}, or else the one in this jar.
 *
 * <p>All JVMs of a user share one extracted copy, which is named after its digest. The copy appears atomically and is
 * never replaced, so they need no lock.
 *
 * <p>A Kubernetes pod may have no directory that is safe from other users: the user has no home, and an emptyDir is
 * writable by all and lacks the sticky bit. Each JVM then extracts to a file without a name, which no other user can swap.
 */
final class Binary {
    private static final Duration UNUSED_RETENTION = Duration.ofDays(7);
    private static final int WRITABLE_BY_OTHERS = 0022;
    private static final int STICKY = 01000;

    /** The binary without a name. It exists for as long as the stream is open, which is until the JVM exits. */
    private record Unnamed(InputStream stream, Path path) {}

    private static Unnamed unnamed;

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
            return extracted(platform + "/ottla", "ottla-" + new String(digest.readNBytes(32), UTF_8)).toString();
        } catch (IOException e) {
            throw new ClusterException("Cannot extract the ottla binary: " + e.getMessage()
                    + ". Set TMPDIR to a writable directory whose files may be executed, or set OTTLA_BIN", e);
        } catch (InterruptedException e) {
            Thread.currentThread().interrupt();
            throw new ClusterException("Extracting the ottla binary was interrupted", e);
        }
    }

    private static synchronized Path extracted(String resource, String name) throws IOException, InterruptedException {
        if (unnamed != null) {
            return unnamed.path();
        }
        Path process = Path.of("/proc/self").toRealPath();
        int user = attribute(process, "uid");
        String variable = System.getenv().getOrDefault("XDG_CACHE_HOME", "");
        Path cacheHome = Path.of(variable.startsWith("/") ? variable : System.getProperty("user.home") + "/.cache");
        List<Path> temporary = Stream.of(System.getProperty("java.io.tmpdir"), System.getenv("TMPDIR"))
                .filter(Objects::nonNull).map(path -> Path.of(path).toAbsolutePath()).distinct().toList();

        List<Extraction> attempts = new ArrayList<>();
        attempts.add(() -> cached(privateDirectory(cacheHome.resolve("ottla"), user), resource, name));
        // A container's user often has no home directory, or a read-only one.
        attempts.add(() -> cached(privateDirectory(temporary.getFirst().resolve("ottla-cache-" + user), user), resource, name));
        Stream.concat(temporary.stream(), Stream.of(cacheHome).filter(Path::isAbsolute))
                .forEach(directory -> attempts.add(() -> withoutName(directory, resource, process, user)));
        List<String> failures = new ArrayList<>();
        for (Extraction attempt : attempts) {
            try {
                return attempt.run();
            } catch (ClosedByInterruptException e) {
                throw new InterruptedException();
            } catch (IOException e) {
                failures.add(e.toString());
            }
        }
        throw new IOException(String.join("; ", failures));
    }

    private interface Extraction {
        Path run() throws IOException, InterruptedException;
    }

    private static Path cached(Path directory, String resource, String name) throws IOException, InterruptedException {
        Path binary = directory.resolve(name);
        if (!Files.exists(binary)) {
            deleteUnused(directory);
            extract(resource, binary);
        }
        Files.setLastModifiedTime(binary, FileTime.fromMillis(System.currentTimeMillis()));
        checkExecutable(binary, directory);
        return binary;
    }

    private static void checkExecutable(Path binary, Path directory) throws IOException {
        if (!Files.isExecutable(binary)) {
            throw new IOException("a file in " + directory + " is not executable (is the file system mounted noexec?)");
        }
    }

    /**
     * Creates a file and deletes its name. From then on, the file is written and executed only through a descriptor of
     * this JVM, so it does not matter what another user does to the directory.
     */
    @SuppressWarnings("try")
    private static Path withoutName(Path directory, String resource, Path process, int user) throws IOException, InterruptedException {
        String name = "ottla-" + UUID.randomUUID();
        var permissions = PosixFilePermissions.asFileAttribute(PosixFilePermissions.fromString("rw-------"));
        InputStream stream;
        // DELETE_ON_CLOSE deletes the name at once. A file cannot be executed while it is open for writing, so it is reopened.
        try (FileChannel created = FileChannel.open(directory.resolve(name), Set.of(CREATE_NEW, WRITE, DELETE_ON_CLOSE), permissions)) {
            stream = new FileInputStream(descriptor(process, name, user).toFile());
        }
        try {
            Path binary = descriptor(process, name, user);
            write(resource, binary);
            checkExecutable(binary, directory);
            unnamed = new Unnamed(stream, binary);
            return binary;
        } finally {
            if (unnamed == null) {
                stream.close();
            }
        }
    }

    /** Returns the link in /proc to a file of this user that is open, and that had the given name when it was deleted. */
    private static Path descriptor(Path process, String name, int user) throws IOException {
        try (DirectoryStream<Path> links = Files.newDirectoryStream(process.resolve("fd"))) {
            for (Path link : links) {
                try {
                    if (Files.readSymbolicLink(link).toString().endsWith("/" + name + " (deleted)")
                            && Files.getAttribute(link, "unix:uid").equals(user) && Files.getAttribute(link, "unix:nlink").equals(0)) {
                        return link;
                    }
                } catch (NoSuchFileException e) {
                    // Another thread has closed that descriptor.
                }
            }
        }
        throw new IOException("the deleted file " + name + " is not in " + process.resolve("fd"));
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
