package app;

import static org.assertj.core.api.Assertions.assertThat;

import org.apache.kafka.common.Node;
import org.junit.jupiter.api.Test;
import org.springframework.kafka.test.EmbeddedKafkaBroker;
import org.springframework.kafka.test.condition.EmbeddedKafkaCondition;
import org.springframework.kafka.test.context.EmbeddedKafka;

/** Without a Spring context, a JUnit condition starts the broker. */
@EmbeddedKafka(count = 3, partitions = 4, topics = "orders", bootstrapServersProperty = "app.servers", controlledShutdown = true)
class ConditionTest {
    @Test
    void theBrokerIsAParameter(EmbeddedKafkaBroker broker) throws Exception {
        String servers = broker.getBrokersAsString();
        assertThat(Brokers.ottlaSettings(servers).get("min.insync.replicas").value()).isEqualTo("1");
        assertThat(broker).isSameAs(EmbeddedKafkaCondition.getBroker());
        assertThat(servers).matches("localhost:\\d+(,localhost:\\d+){2}")
                .isEqualTo(System.getProperty("app.servers")).isEqualTo(System.getProperty(EmbeddedKafkaBroker.SPRING_EMBEDDED_KAFKA_BROKERS));
        assertThat(Brokers.topic(servers, "orders").partitions()).hasSize(4)
                .allSatisfy(partition -> assertThat(partition.replicas()).extracting(Node::id).containsExactlyInAnyOrder(0, 1, 2));
    }
}
