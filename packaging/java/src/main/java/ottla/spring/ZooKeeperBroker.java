package ottla.spring;

/**
 * The constructors and options of Spring Kafka 3's {@code EmbeddedKafkaZKBroker}, which is the default of its
 * {@code @EmbeddedKafka}. No ZooKeeper runs, so the options for it have no effect. The class is public only because its
 * {@link StandIn} is in Spring's package.
 */
public class ZooKeeperBroker extends OttlaKafkaBroker {
    public ZooKeeperBroker(int count) {
        this(count, false);
    }

    public ZooKeeperBroker(int count, boolean controlledShutdown, String... topics) {
        this(count, controlledShutdown, 2, topics);
    }

    public ZooKeeperBroker(int count, boolean controlledShutdown, int partitions, String... topics) {
        super(count, partitions, topics);
    }

    public ZooKeeperBroker zkPort(int port) {
        return this;
    }

    public ZooKeeperBroker zkConnectionTimeout(int milliseconds) {
        return this;
    }

    public ZooKeeperBroker zkSessionTimeout(int milliseconds) {
        return this;
    }

    @Override
    String reportedHost() {
        return LOOPBACK;
    }
}
