package ottla.spring;

import static java.lang.System.Logger.Level.WARNING;
import static java.util.concurrent.TimeUnit.NANOSECONDS;

import java.io.IOException;
import java.net.InetAddress;
import java.net.ServerSocket;
import java.time.Duration;
import java.util.Collection;
import java.util.Collections;
import java.util.HashSet;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.Set;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.TimeoutException;
import java.util.function.Function;
import java.util.stream.IntStream;
import java.util.stream.Stream;
import org.apache.kafka.clients.admin.AdminClient;
import org.apache.kafka.clients.admin.NewTopic;
import org.apache.kafka.clients.consumer.Consumer;
import org.apache.kafka.clients.consumer.ConsumerRebalanceListener;
import org.apache.kafka.common.KafkaException;
import org.apache.kafka.common.TopicPartition;
import org.springframework.kafka.test.EmbeddedKafkaBroker;
import ottla.Cluster;

/**
 * Spring Kafka's embedded broker on an ottla {@link Cluster}, whose node IDs start at 0.
 *
 * <p>With this jar on the class path, every {@code EmbeddedKafkaKraftBroker} is an instance of this class, including those
 * of {@code @EmbeddedKafka}. The methods throw the same types of exception as Spring's.
 */
public class OttlaKafkaBroker implements EmbeddedKafkaBroker {
    private static final Duration ASSIGNMENT_TIMEOUT = Duration.ofSeconds(60);

    private final int count;
    private final int partitions;
    private final Set<String> topics = ConcurrentHashMap.newKeySet();
    // Tests read these three fields with KafkaTestUtils.getPropertyValue, so they have the names and types of Spring's.
    private final Map<String, Object> brokerProperties = new LinkedHashMap<>();
    private String brokerListProperty = "spring.kafka.bootstrap-servers";
    private Duration adminTimeout = Duration.ofSeconds(DEFAULT_ADMIN_TIMEOUT);
    private int[] ports = {};
    private volatile Running running;

    private record Running(Cluster cluster, String addresses) {}

    /** Prepares {@code count} nodes, and topics with a replica on each. {@link #afterPropertiesSet} starts them. */
    public OttlaKafkaBroker(int count, int partitions, String... topics) {
        this.count = count;
        this.partitions = partitions;
        if (topics != null) {
            Collections.addAll(this.topics, topics);
        }
    }

    /** Returns the running cluster, for its schema registry, its logs and its faults. */
    public Cluster cluster() {
        return running().cluster();
    }

    private Running running() {
        Running current = running;
        require(current != null, BROKER_NEEDED);
        return current;
    }

    @Override
    public EmbeddedKafkaBroker kafkaPorts(int... ports) {
        require(ports.length == count, "Each of the " + count + " brokers needs a port, or 0 for a free one, but there are " + ports.length);
        this.ports = ports.clone();
        return this;
    }

    @Override
    public EmbeddedKafkaBroker brokerProperties(Map<String, String> properties) {
        brokerProperties.putAll(properties);
        return this;
    }

    public EmbeddedKafkaBroker brokerProperty(String key, Object value) {
        brokerProperties.put(key, value);
        return this;
    }

    @Override
    public EmbeddedKafkaBroker brokerListProperty(String name) {
        brokerListProperty = name;
        return this;
    }

    @Override
    public EmbeddedKafkaBroker adminTimeout(int seconds) {
        setAdminTimeout(seconds);
        return this;
    }

    public void setAdminTimeout(int seconds) {
        adminTimeout = Duration.ofSeconds(seconds);
    }

    /** Starts the cluster unless it is running, and publishes its addresses as system properties. */
    @Override
    public synchronized void afterPropertiesSet() {
        if (running != null) {
            return;
        }
        // These are the defaults of Spring's broker, where a test cluster's differ.
        Cluster.Builder builder = Cluster.builder().nodes(count).firstNodeId(0).allowUnknownSettings(true).settings(Map.of(
                "num.partitions", partitions, "default.replication.factor", 1, "min.insync.replicas", 1, "offsets.topic.replication.factor", count));
        BrokerProperties properties = new BrokerProperties(brokerProperties);
        properties.applyTo(builder, count);
        if (properties.reportedListener().isEmpty()) {
            builder.ports(IntStream.of(ports).map(this::usablePort).toArray());
        }
        Cluster cluster = builder.start();
        try {
            topics.forEach(topic -> cluster.createTopic(topic, partitions, count, Map.of()));
        } catch (RuntimeException e) {
            try (cluster) {
                throw e;
            }
        }
        String addresses = properties.reportedListener().map(cluster::bootstrapServers).orElseGet(cluster::bootstrapServers)
                .replace(LOOPBACK + ":", reportedHost() + ":");
        running = new Running(cluster, addresses);
        Stream.of(SPRING_EMBEDDED_KAFKA_BROKERS, brokerListProperty, System.getProperty(BROKER_LIST_PROPERTY))
                .filter(name -> name != null && !name.isEmpty()).forEach(name -> System.setProperty(name, addresses));
    }

    /** Spring's KRaft broker ignores its ports, so a suite that passes on it may name one port in several cached contexts. */
    int usablePort(int port) {
        try (ServerSocket _ = new ServerSocket(port, 1, InetAddress.ofLiteral(LOOPBACK))) {
            return port;
        } catch (IOException e) {
            System.getLogger(OttlaKafkaBroker.class.getName()).log(WARNING, "The embedded broker takes a free port instead of " + port + ": " + e.getMessage());
            return 0;
        }
    }

    /** Returns the ports of {@link #kafkaPorts} while the cluster is not running, and otherwise none. */
    int[] plannedPorts() {
        return running == null ? ports : new int[0];
    }

    /** The name of the loopback address in {@link #getBrokersAsString}, which tests compare with a constant. */
    String reportedHost() {
        return "localhost";
    }

    @Override
    public synchronized void destroy() {
        Running stopped = running;
        running = null;
        if (stopped != null) {
            stopped.cluster().close();
        }
    }

    @Override
    public String getBrokersAsString() {
        return running().addresses();
    }

    @Override
    public Set<String> getTopics() {
        return new HashSet<>(topics);
    }

    @Override
    public int getPartitionsPerTopic() {
        return partitions;
    }

    public void doWithAdmin(java.util.function.Consumer<AdminClient> callback) {
        doWithAdminFunction(admin -> {
            callback.accept(admin);
            return null;
        });
    }

    /** The client connects to the cluster's own listener, which needs no login. */
    public <T> T doWithAdminFunction(Function<AdminClient, T> callback) {
        try (AdminClient admin = AdminClient.create(cluster().clientSettings())) {
            return callback.apply(admin);
        }
    }

    @Override
    public void addTopics(String... names) {
        throwFirst(addTopicsWithResults(names));
    }

    @Override
    public void addTopics(NewTopic... added) {
        throwFirst(addTopicsWithResults(added));
    }

    @Override
    public Map<String, Exception> addTopicsWithResults(String... names) {
        return create(Stream.of(names).distinct().map(name -> new NewTopic(name, partitions, (short) count)).toList());
    }

    @Override
    public Map<String, Exception> addTopicsWithResults(NewTopic... added) {
        Set<String> taken = getTopics();
        for (NewTopic topic : added) {
            require(taken.add(topic.name()), "topic already exists: " + topic);
            require(topic.replicationFactor() <= count, "The replication factor exceeds the " + count + " embedded brokers: " + topic);
        }
        return create(List.of(added));
    }

    /** Returns null for each topic that was created, and the failure of each other. */
    private Map<String, Exception> create(List<NewTopic> added) {
        return doWithAdminFunction(admin -> {
            long deadline = System.nanoTime() + adminTimeout.toNanos();
            Map<String, Exception> results = new LinkedHashMap<>();
            admin.createTopics(added).values().forEach((name, created) -> {
                try {
                    created.get(deadline - System.nanoTime(), NANOSECONDS);
                    topics.add(name);
                    results.put(name, null);
                } catch (InterruptedException e) {
                    Thread.currentThread().interrupt();
                    results.put(name, e);
                } catch (ExecutionException | TimeoutException e) {
                    results.put(name, e);
                }
            });
            // A plain close would wait for the requests that have timed out.
            admin.close(Duration.ZERO);
            return results;
        });
    }

    private static void throwFirst(Map<String, Exception> results) {
        results.values().stream().filter(Objects::nonNull).findFirst().ifPresent(failure -> {
            throw new KafkaException(failure);
        });
    }

    @Override
    public void consumeFromAllEmbeddedTopics(Consumer<?, ?> consumer) {
        consumeFromAllEmbeddedTopics(consumer, false);
    }

    @Override
    public void consumeFromAllEmbeddedTopics(Consumer<?, ?> consumer, boolean seekToEnd) {
        consumeFromEmbeddedTopics(consumer, seekToEnd, topics.toArray(String[]::new));
    }

    @Override
    public void consumeFromAnEmbeddedTopic(Consumer<?, ?> consumer, String topic) {
        consumeFromEmbeddedTopics(consumer, false, topic);
    }

    @Override
    public void consumeFromAnEmbeddedTopic(Consumer<?, ?> consumer, boolean seekToEnd, String topic) {
        consumeFromEmbeddedTopics(consumer, seekToEnd, topic);
    }

    @Override
    public void consumeFromEmbeddedTopics(Consumer<?, ?> consumer, String... names) {
        consumeFromEmbeddedTopics(consumer, false, names);
    }

    /** Subscribes the consumer, and returns when it has its assignment and is at the start or the end of each partition. */
    @Override
    public void consumeFromEmbeddedTopics(Consumer<?, ?> consumer, boolean seekToEnd, String... names) {
        List<String> unknown = Stream.of(names).filter(name -> !topics.contains(name)).toList();
        if (!unknown.isEmpty()) {
            throw new IllegalStateException("The topics " + unknown + " are not in embedded topic list " + topics);
        }
        Assignment assignment = new Assignment();
        consumer.subscribe(List.of(names), assignment);
        long deadline = System.nanoTime() + ASSIGNMENT_TIMEOUT.toNanos();
        while (assignment.partitions == null) {
            if (System.nanoTime() - deadline > 0) {
                throw new IllegalStateException("The consumer received no assignment for " + List.of(names) + " within " + ASSIGNMENT_TIMEOUT.toSeconds() + " s");
            }
            consumer.poll(Duration.ofMillis(20));
        }
        if (seekToEnd) {
            consumer.seekToEnd(assignment.partitions);
            // A seek is lazy. Without the lookup, it would also skip the records that the test sends next.
            assignment.partitions.forEach(consumer::position);
        } else {
            consumer.seekToBeginning(assignment.partitions);
        }
    }

    private static final class Assignment implements ConsumerRebalanceListener {
        private Collection<TopicPartition> partitions;

        @Override
        public void onPartitionsAssigned(Collection<TopicPartition> assigned) {
            partitions = List.copyOf(assigned);
        }

        @Override
        public void onPartitionsRevoked(Collection<TopicPartition> revoked) {}
    }

    private static void require(boolean condition, String message) {
        if (!condition) {
            throw new IllegalArgumentException(message);
        }
    }
}
