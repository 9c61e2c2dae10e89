package ottla.spring;

import static java.util.stream.Collectors.joining;

import java.util.stream.IntStream;
import java.util.stream.Stream;
import org.springframework.kafka.test.core.BrokerAddress;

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

    /** As in Spring's broker, fixed ports can be read before the start. */
    @Override
    public String getBrokersAsString() {
        int[] planned = plannedPorts();
        boolean areFixed = planned.length > 0 && IntStream.of(planned).allMatch(port -> port != 0);
        return areFixed ? IntStream.of(planned).mapToObj(port -> LOOPBACK + ":" + port).collect(joining(",")) : super.getBrokersAsString();
    }

    public BrokerAddress[] getBrokerAddresses() {
        return Stream.of(getBrokersAsString().split(",")).map(BrokerAddress::fromAddress).toArray(BrokerAddress[]::new);
    }

    public BrokerAddress getBrokerAddress(int index) {
        return getBrokerAddresses()[index];
    }

    /** Spring's ZooKeeper broker listens on its ports, so tests may depend on them. */
    @Override
    int usablePort(int port) {
        return port;
    }

    @Override
    String reportedHost() {
        return LOOPBACK;
    }
}
