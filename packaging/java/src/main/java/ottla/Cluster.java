package ottla;

import static java.util.stream.Collectors.joining;
import static java.util.stream.Collectors.toUnmodifiableList;
import static java.util.stream.Collectors.toUnmodifiableMap;

import java.nio.file.Path;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.HashMap;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Locale;
import java.util.Map;
import java.util.Objects;
import java.util.Optional;

/**
 * A Kafka cluster on free ports of 127.0.0.1, with its data in a temporary directory. Each node is a process, and the
 * node ids start at 1 by default.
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

    /** Returns the value for {@code bootstrap.servers} at one of the {@linkplain Builder#listeners extra listeners}. */
    public String bootstrapServers(String listener) {
        return listenerAddress(description, listener);
    }

    private static String listenerAddress(Map<?, ?> fields, String listener) {
        if (fields.get("listeners") instanceof Map<?, ?> all && all.get(listener.toUpperCase(Locale.ROOT)) instanceof String address) {
            return address;
        }
        throw new ClusterException("The cluster has no extra listener named " + listener);
    }

    /** Returns a new, mutable map with the settings that a Java client needs to connect, and to log in if required. */
    public Map<String, Object> clientSettings() {
        Map<String, Object> settings = new HashMap<>();
        settings.put("bootstrap.servers", bootstrapServers());
        security().ifPresent(security -> settings.putAll(security.clientSettings()));
        return settings;
    }

    /** Returns the URL of the schema registry on the first node, or null if the binary was built without the registry. */
    public String schemaRegistryUrl() {
        return (String) description.get("schema_registry_url");
    }

    /** Returns the URLs of all nodes' registries, separated by commas, for a client that must survive the loss of a node. */
    public String schemaRegistryUrls() {
        return (String) description.get("schema_registry_urls");
    }

    /** Returns the URL of the REST API on the first node. Each of {@link #nodes()} has its own, which serves every partition. */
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

    /** Closes the port and the connections of every node's schema registry. The brokers keep running. */
    public void stopRegistry() {
        process.call(Map.of("command", "stop_registry"));
    }

    public void stopRegistry(int node) {
        control("stop_registry", node);
    }

    /** Lets every running node serve the schema registry again, with its schemas and its URL. */
    public void startRegistry() {
        process.call(Map.of("command", "start_registry"));
    }

    public void startRegistry(int node) {
        control("start_registry", node);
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
        /** The argument of {@code --listener} for each listener name. */
        private final Map<String, String> listeners = new LinkedHashMap<>();
        private int nodes = 1;
        private int firstNodeId = 1;
        private int[] ports = {};
        private int[] registryPorts = {};
        private boolean secure;
        private boolean allowUnknownSettings;

        private Builder() {}

        public Builder nodes(int count) {
            nodes = count;
            return this;
        }

        /** Sets the id of the first node, such as 0. The other nodes count up from it. */
        public Builder firstNodeId(int id) {
            firstNodeId = id;
            return this;
        }

        /** Fixes the Kafka port of the first node, from which the others count up, or that of each node. 0 is a free port. */
        public Builder ports(int... ports) {
            this.ports = ports.clone();
            return this;
        }

        /** Fixes the ports of the schema registry, in the form of {@link #ports}. */
        public Builder registryPorts(int... ports) {
            registryPorts = ports.clone();
            return this;
        }

        /**
         * Adds listeners for Kafka clients, each as {@code NAME[,protocol=PROTOCOL][,host=HOST][,port=PORT][,advertise=HOST[:PORT]]}.
         * {@link Cluster#bootstrapServers(String)} returns their addresses.
         */
        public Builder listeners(String... listeners) {
            for (String listener : listeners) {
                this.listeners.put(listener.split(",", 2)[0].strip().toUpperCase(Locale.ROOT), listener);
            }
            return this;
        }

        /** Lets the cluster start with a setting that it does not know, as Kafka does. */
        public Builder allowUnknownSettings(boolean allow) {
            allowUnknownSettings = allow;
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
            List<String> command = new ArrayList<>(List.of(Binary.locate(), "test-cluster"));
            command.addAll(arguments());
            ClusterProcess process = new ClusterProcess(command);
            return new Cluster(process, process.awaitReady());
        }

        /** Returns one argument for each option. A default is left out, because an older {@code OTTLA_BIN} may lack the option. */
        List<String> arguments() {
            List<String> arguments = new ArrayList<>(List.of("--nodes=" + nodes));
            settings.forEach((key, value) -> arguments.add("--override=" + key + "=" + value));
            topics.values().forEach(topic -> arguments.add("--topic=" + topic));
            listeners.values().forEach(listener -> arguments.add("--listener=" + listener));
            addPorts(arguments, "--port=", ports);
            addPorts(arguments, "--registry-port=", registryPorts);
            if (firstNodeId != 1) {
                arguments.add("--first-node-id=" + firstNodeId);
            }
            if (secure) {
                arguments.add("--secure");
            }
            if (allowUnknownSettings) {
                arguments.add("--allow-unknown-settings");
            }
            return arguments;
        }

        private static void addPorts(List<String> arguments, String option, int[] ports) {
            if (ports.length > 0) {
                arguments.add(Arrays.stream(ports).mapToObj(Integer::toString).collect(joining(",", option, "")));
            }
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

        /** Returns the host and port that one of the {@linkplain Builder#listeners extra listeners} advertises. */
        public String address(String listener) {
            return listenerAddress(fields, listener);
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
