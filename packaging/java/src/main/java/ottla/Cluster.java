package ottla;

import static java.util.stream.Collectors.toUnmodifiableList;
import static java.util.stream.Collectors.toUnmodifiableMap;

import java.nio.file.Path;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.Optional;

/**
 * A Kafka cluster on free ports of 127.0.0.1, with its data in a temporary directory. Each node is a process, and the
 * node ids start at 1.
 *
 * <pre>{@code
 * try (Cluster kafka = Cluster.builder().nodes(3).topic("orders").start()) {
 *     kafka.kill(kafka.leader("orders", 0));
 * }
 * }</pre>
 *
 * <p>The methods are thread-safe, return once they have taken effect, and throw {@link ClusterException} if they fail.
 * A cluster that is not closed ends with the JVM, even if the JVM is killed.
 */
public final class Cluster implements AutoCloseable {
    private final ClusterProcess process;
    private final Map<?, ?> description;

    private Cluster(ClusterProcess process, Map<?, ?> description) {
        this.process = process;
        this.description = description;
    }

    /** Returns a builder for one node without topics or security. */
    public static Builder builder() {
        return new Builder();
    }

    /** Returns the value for {@code bootstrap.servers}. */
    public String bootstrapServers() {
        return (String) description.get("bootstrap_servers");
    }

    /** Returns a new, mutable map with the settings that a Java client needs to connect, and to log in if required. */
    public Map<String, Object> clientSettings() {
        Map<String, Object> settings = new HashMap<>();
        settings.put("bootstrap.servers", bootstrapServers());
        security().ifPresent(security -> settings.putAll(security.clientSettings()));
        return settings;
    }

    /** Returns the URL of the schema registry on node 1, or null if the binary was built without the registry. */
    public String schemaRegistryUrl() {
        return (String) description.get("schema_registry_url");
    }

    /** Returns the URLs of all nodes' registries, separated by commas, for a client that must survive the loss of a node. */
    public String schemaRegistryUrls() {
        return (String) description.get("schema_registry_urls");
    }

    /** Returns the URL of the REST API on node 1. Each of {@link #nodes()} has its own, which serves every partition. */
    public String restUrl() {
        return (String) description.get("rest_url");
    }

    public String clusterId() {
        return (String) description.get("cluster_id");
    }

    /** Returns the directory that {@link #close} deletes. */
    public Path dataDir() {
        return Path.of((String) description.get("data_dir"));
    }

    /** Returns all nodes, running or not, in the order of their ids. */
    public List<Node> nodes() {
        return ((List<?>) description.get("nodes")).stream().map(Node::new).collect(toUnmodifiableList());
    }

    /** Returns the credentials of a {@linkplain Builder#secure secure} cluster. */
    public Optional<Security> security() {
        return Optional.ofNullable(description.get("security")).map(Security::new);
    }

    /** Shuts a node down gracefully. */
    public void stop(int node) {
        control("stop", node);
    }

    /** Ends a node with SIGKILL. */
    public void kill(int node) {
        control("kill", node);
    }

    /** Starts a stopped or killed node again, with its data and its ports. */
    public void start(int node) {
        control("start", node);
    }

    /** Freezes a node with SIGSTOP. Its connections stay open. */
    public void pause(int node) {
        control("pause", node);
    }

    /** Lets a paused node continue. */
    public void resume(int node) {
        control("resume", node);
    }

    private void control(String command, int node) {
        process.call(Map.of("command", command, "node", node));
    }

    /** Returns the {@linkplain #leader(String, int) leader} of partition 0. */
    public int leader(String topic) {
        return leader(topic, 0);
    }

    /** Waits until the partition has a leader that is running and not paused, and returns its node id. */
    public int leader(String topic, int partition) {
        Map<?, ?> response = process.call(Map.of("command", "leader", "topic", topic, "partition", partition));
        return ((Number) response.get("node")).intValue();
    }

    /** Creates a topic with the cluster's defaults, and waits until every running node knows its leaders. */
    public void createTopic(String topic) {
        create(topic, Map.of());
    }

    public void createTopic(String topic, int partitions) {
        create(topic, Map.of("partitions", partitions));
    }

    public void createTopic(String topic, int partitions, Map<String, String> config) {
        create(topic, Map.of("partitions", partitions, "config", Map.copyOf(config)));
    }

    public void createTopic(String topic, int partitions, int replicationFactor, Map<String, String> config) {
        create(topic, Map.of("partitions", partitions, "replication_factor", replicationFactor, "config", Map.copyOf(config)));
    }

    private void create(String topic, Map<String, ?> options) {
        Map<String, Object> command = new HashMap<>(options);
        command.putAll(Map.of("command", "create_topic", "topic", topic));
        process.call(command);
    }

    /** Returns the end of each node's log. */
    public String logs() {
        return (String) process.call(Map.of("command", "logs")).get("logs");
    }

    /** Returns the given number of lines from the end of each node's log. */
    public String logs(int lines) {
        return (String) process.call(Map.of("command", "logs", "lines", lines)).get("logs");
    }

    /** Ends every node and deletes the data. Further calls have no effect. */
    @Override
    public void close() {
        process.close();
    }

    @Override
    public String toString() {
        return "Cluster(" + bootstrapServers() + ")";
    }

    /** The options of a cluster. One builder can start several clusters. */
    public static final class Builder {
        private final Map<String, String> settings = new LinkedHashMap<>();
        /** The argument of {@code --topic} for each topic name. */
        private final Map<String, String> topics = new LinkedHashMap<>();
        private int nodes = 1;
        private boolean secure;

        private Builder() {}

        public Builder nodes(int count) {
            nodes = count;
            return this;
        }

        /** Sets a broker setting, such as {@code auto.create.topics.enable}, on every node. */
        public Builder setting(String key, Object value) {
            settings.put(Objects.requireNonNull(key, "key"), Objects.requireNonNull(value, key).toString());
            return this;
        }

        public Builder settings(Map<String, ?> settings) {
            settings.forEach(this::setting);
            return this;
        }

        /** Adds topics to create at the start, each as {@code NAME} or {@code NAME:PARTITIONS}. */
        public Builder topics(String... topics) {
            for (String topic : topics) {
                this.topics.put(topic.split(":", 2)[0], topic);
            }
            return this;
        }

        public Builder topic(String name) {
            return topics(name);
        }

        public Builder topic(String name, int partitions) {
            return topics(name + ":" + partitions);
        }

        /** Requires TLS and a SCRAM login, which {@link Cluster#clientSettings} then includes. */
        public Builder secure(boolean secure) {
            this.secure = secure;
            return this;
        }

        /** Starts the cluster, and returns when clients can produce, join groups and begin transactions. */
        public Cluster start() {
            List<String> command = new ArrayList<>(List.of(Binary.locate(), "test-cluster", "--nodes=" + nodes));
            settings.forEach((key, value) -> command.addAll(List.of("-o", key + "=" + value)));
            topics.values().forEach(topic -> command.add("--topic=" + topic));
            if (secure) {
                command.add("--secure");
            }
            ClusterProcess process = new ClusterProcess(command);
            return new Cluster(process, process.awaitReady());
        }
    }

    /** The addresses of a node, which stay the same when it restarts. */
    public static final class Node {
        private final Map<?, ?> fields;

        private Node(Object fields) {
            this.fields = (Map<?, ?>) fields;
        }

        public int id() {
            return ((Number) fields.get("id")).intValue();
        }

        /** Returns the host and port for Kafka clients. */
        public String address() {
            return (String) fields.get("address");
        }

        /** Returns null if the binary was built without the registry. */
        public String schemaRegistryUrl() {
            return (String) fields.get("schema_registry_url");
        }

        /** Returns the URL of the REST API. */
        public String restUrl() {
            return (String) fields.get("rest_url");
        }

        /** Returns the URL of the console, the metrics and the health checks. */
        public String httpUrl() {
            return (String) fields.get("http_url");
        }

        public Path logFile() {
            return Path.of((String) fields.get("log_file"));
        }

        @Override
        public String toString() {
            return "Node(" + id() + ", " + address() + ")";
        }
    }

    /** The super user of a secure cluster, and the CA that signed the nodes' certificates. */
    public static final class Security {
        private final Map<?, ?> fields;

        private Security(Object fields) {
            this.fields = (Map<?, ?>) fields;
        }

        public String username() {
            return (String) fields.get("username");
        }

        public String password() {
            return (String) fields.get("password");
        }

        /** Returns the value for {@code sasl.mechanism}. */
        public String mechanism() {
            return (String) fields.get("mechanism");
        }

        /** Returns the CA certificate, in PEM format. */
        public Path caFile() {
            return Path.of((String) fields.get("ca_file"));
        }

        /** Returns the TLS and SASL settings for a Java client. */
        public Map<String, String> clientSettings() {
            return ((Map<?, ?>) fields.get("java")).entrySet().stream()
                    .collect(toUnmodifiableMap(entry -> (String) entry.getKey(), entry -> (String) entry.getValue()));
        }
    }
}
