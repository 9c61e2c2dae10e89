package app;

import static org.assertj.core.api.Assertions.assertThat;
import static org.assertj.core.api.Assertions.assertThatIllegalArgumentException;
import static org.assertj.core.api.Assertions.assertThatIllegalStateException;
import static org.assertj.core.api.Assertions.assertThatThrownBy;

import java.time.Duration;
import java.util.List;
import java.util.Map;
import org.apache.kafka.clients.admin.Config;
import org.apache.kafka.clients.admin.NewTopic;
import org.apache.kafka.clients.consumer.Consumer;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.KafkaException;
import org.apache.kafka.common.errors.TopicExistsException;
import org.junit.jupiter.api.Test;
import org.springframework.beans.factory.annotation.Autowired;
import org.springframework.beans.factory.annotation.Value;
import org.springframework.context.annotation.Configuration;
import org.springframework.kafka.test.EmbeddedKafkaBroker;
import org.springframework.kafka.test.context.EmbeddedKafka;
import org.springframework.kafka.test.utils.KafkaTestUtils;
import org.springframework.test.annotation.DirtiesContext;
import org.springframework.test.context.TestPropertySource;
import org.springframework.test.context.junit.jupiter.SpringJUnitConfig;

/** With a Spring context, a context customizer starts the broker and resolves the placeholders. */
@SpringJUnitConfig
@DirtiesContext
@TestPropertySource(properties = {"test.topic=refunds", "test.compression=gzip"})
@EmbeddedKafka(
        topics = {"orders", "${test.topic}"},
        brokerProperties = {
            "listeners=PLAINTEXT://localhost:${test.listener.port}", "port=${test.listener.port}", "log.dir=target/kafka",
            "auto.create.topics.enable=${test.create:false}", "unknown.to.kafka=1"},
        brokerPropertiesLocation = "classpath:/broker.properties")
class ContextTest {
    @Autowired EmbeddedKafkaBroker broker;

    @Configuration
    static class Empty {}

    @Test
    void theBrokerPropertiesApply(@Value("${spring.embedded.kafka.brokers}") String servers, @Value("${test.listener.port}") int port) throws Exception {
        assertThat(servers).isEqualTo("localhost:" + port).isEqualTo(broker.getBrokersAsString());
        Config settings = Brokers.ottlaSettings(servers);
        assertThat(List.of("auto.create.topics.enable", "compression.type", "num.partitions"))
                .map(key -> settings.get(key).value()).containsExactly("false", "gzip", "2");
        assertThat(Brokers.topic(servers, "refunds").partitions()).hasSize(broker.getPartitionsPerTopic());
    }

    @Test
    void topicsCanBeAdded() throws Exception {
        broker.addTopics("plain");
        broker.addTopics(new NewTopic("wide", 7, (short) 1), new NewTopic("assigned", Map.of(0, List.of(0))));
        assertThat(Brokers.topic(broker.getBrokersAsString(), "wide").partitions()).hasSize(7);
        assertThatThrownBy(() -> broker.addTopics("plain")).isInstanceOf(KafkaException.class).hasRootCauseInstanceOf(TopicExistsException.class);
        assertThatIllegalArgumentException().isThrownBy(() -> broker.addTopics(new NewTopic("wide", 1, (short) 1)));
        assertThatIllegalArgumentException().isThrownBy(() -> broker.addTopics(new NewTopic("replicated", 1, (short) 2)));
        Map<String, Exception> results = broker.addTopicsWithResults("plain", "new", "in/valid");
        assertThat(results).containsEntry("new", null).hasSize(3);
        assertThat(results.get("plain")).hasCauseInstanceOf(TopicExistsException.class);
        assertThat(broker.getTopics()).containsExactlyInAnyOrder("orders", "refunds", "plain", "wide", "assigned", "new");
    }

    @Test
    void aConsumerStartsAtTheBeginningOrTheEnd() throws Exception {
        try (var producer = new KafkaProducer<Integer, String>(KafkaTestUtils.producerProps(broker));
                Consumer<Integer, String> fromEnd = new KafkaConsumer<>(KafkaTestUtils.consumerProps(broker, "end", false));
                Consumer<Integer, String> fromStart = new KafkaConsumer<>(KafkaTestUtils.consumerProps(broker, "start", false))) {
            producer.send(new ProducerRecord<>("orders", 0, 1, "before")).get();
            broker.consumeFromAnEmbeddedTopic(fromEnd, true, "orders");
            producer.send(new ProducerRecord<>("orders", 0, 1, "after")).get();
            assertThat(KafkaTestUtils.getSingleRecord(fromEnd, "orders").value()).isEqualTo("after");

            broker.consumeFromAllEmbeddedTopics(fromStart);
            assertThat(fromStart.subscription()).isEqualTo(broker.getTopics());
            assertThat(KafkaTestUtils.getRecords(fromStart, Duration.ofSeconds(60), 2)).map(ConsumerRecord::value).containsExactly("before", "after");
            assertThatIllegalStateException().isThrownBy(() -> broker.consumeFromEmbeddedTopics(fromStart, "missing")).withMessageContaining("missing");
        }
    }
}
