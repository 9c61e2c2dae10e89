package app;

import static org.assertj.core.api.Assertions.assertThat;
import static org.assertj.core.api.Assertions.assertThatThrownBy;

import java.net.URI;
import java.nio.file.Path;
import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import org.apache.kafka.clients.admin.Admin;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.config.ConfigResource;
import org.apache.kafka.common.errors.SaslAuthenticationException;
import org.apache.kafka.common.serialization.Serdes;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;
import org.apache.kafka.streams.KafkaStreams;
import org.apache.kafka.streams.StreamsBuilder;
import org.apache.kafka.streams.StreamsConfig;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.ValueSource;
import ottla.Cluster;
import ottla.OttlaTest;

@OttlaTest(topics = "orders")
class ClientsTest {
    static Map<String, Object> settings(Cluster kafka, Map<String, ?> more) {
        var settings = kafka.clientSettings();
        settings.putAll(more);
        return settings;
    }

    static KafkaProducer<String, String> producer(Cluster kafka, Map<String, ?> more) {
        return new KafkaProducer<>(settings(kafka, more), new StringSerializer(), new StringSerializer());
    }

    static void produce(Cluster kafka, String... values) throws Exception {
        try (var producer = producer(kafka, Map.of())) {
            for (String value : values) {
                producer.send(new ProducerRecord<>("orders", value)).get();
            }
        }
    }

    /** Reads the next records of a group, and commits its offsets. */
    static List<String> consume(Cluster kafka, String topic, String protocol, int count) {
        var settings = settings(kafka, Map.of(
                "group.id", "billing", "group.protocol", protocol, "auto.offset.reset", "earliest", "isolation.level", "read_committed"));
        try (var consumer = new KafkaConsumer<>(settings, new StringDeserializer(), new StringDeserializer())) {
            consumer.subscribe(List.of(topic));
            List<String> values = new ArrayList<>();
            while (values.size() < count) {
                consumer.poll(Duration.ofMillis(100)).forEach(record -> values.add(record.value()));
            }
            consumer.commitSync();
            return values;
        }
    }

    @ParameterizedTest
    @ValueSource(strings = {"classic", "consumer"})
    void aGroupResumesAtItsCommittedOffset(String protocol, Cluster kafka) throws Exception {
        produce(kafka, "first");
        assertThat(consume(kafka, "orders", protocol, 1)).containsExactly("first");
        produce(kafka, "second");
        assertThat(consume(kafka, "orders", protocol, 1)).containsExactly("second");
    }

    @Test
    void anAbortedTransactionIsNotRead(Cluster kafka) throws Exception {
        try (var producer = producer(kafka, Map.of("transactional.id", "shop"))) {
            producer.initTransactions();
            producer.beginTransaction();
            producer.send(new ProducerRecord<>("orders", "aborted")).get();
            producer.abortTransaction();
            producer.beginTransaction();
            producer.send(new ProducerRecord<>("orders", "committed"));
            producer.commitTransaction();
        }
        assertThat(consume(kafka, "orders", "classic", 1)).containsExactly("committed");
    }

    @ParameterizedTest
    @ValueSource(strings = {"kill", "stop", "pause"})
    @OttlaTest(nodes = 3)
    void recordsSurviveTheLossOfTheLeader(String fault, Cluster kafka) throws Exception {
        produce(kafka, "first");
        int leader = kafka.leader("orders");
        switch (fault) {
            case "kill" -> kafka.kill(leader);
            case "stop" -> kafka.stop(leader);
            default -> kafka.pause(leader);
        }
        assertThat(kafka.leader("orders")).isNotEqualTo(leader);
        if (fault.equals("pause")) {
            kafka.resume(leader);
        } else {
            kafka.start(leader);
        }
        produce(kafka, "second");
        assertThat(consume(kafka, "orders", "classic", 2)).containsExactly("first", "second");
    }

    @Test
    @OttlaTest(secure = true)
    void aSecureClusterRequiresItsPassword(Cluster kafka) throws Exception {
        produce(kafka, "first");
        assertThat(consume(kafka, "orders", "classic", 1)).containsExactly("first");
        var security = kafka.security().orElseThrow();
        assertThat(security.caFile()).content().startsWith("-----BEGIN CERTIFICATE-----");
        assertThat(security.clientSettings()).containsEntry("sasl.mechanism", security.mechanism());
        String login = security.clientSettings().get("sasl.jaas.config");
        assertThat(login).contains(security.username());
        try (var admin = Admin.create(settings(kafka, Map.of("sasl.jaas.config", login.replace(security.password(), "wrong"))))) {
            assertThatThrownBy(() -> admin.listTopics().names().get()).hasCauseInstanceOf(SaslAuthenticationException.class);
        }
    }

    @Test
    @OttlaTest(nodes = 3, topics = "orders:4", settings = "message.max.bytes=12345")
    void theOptionsReachTheCluster(Cluster kafka) throws Exception {
        kafka.createTopic("prices", 2, 2, Map.of("cleanup.policy", "compact"));
        try (var admin = Admin.create(kafka.clientSettings())) {
            assertThat(admin.describeCluster().clusterId().get()).isEqualTo(kafka.clusterId());
            var topics = admin.describeTopics(List.of("orders", "prices")).allTopicNames().get();
            assertThat(topics.get("orders").partitions()).hasSize(4);
            assertThat(topics.get("prices").partitions()).hasSize(2).allMatch(partition -> partition.replicas().size() == 2);
            var prices = new ConfigResource(ConfigResource.Type.TOPIC, "prices");
            var config = admin.describeConfigs(List.of(prices)).all().get().get(prices);
            assertThat(config.get("cleanup.policy").value()).isEqualTo("compact");
            assertThat(config.get("max.message.bytes").value()).isEqualTo("12345");
        }
        assertThat(kafka.security()).isEmpty();
        assertThat(kafka.nodes()).map(Cluster.Node::id).containsExactly(1, 2, 3);
        assertThat(kafka.nodes()).map(Cluster.Node::address).containsExactly(kafka.bootstrapServers().split(","));
        assertThat(kafka.nodes().get(0).schemaRegistryUrl()).isEqualTo(kafka.schemaRegistryUrl());
        assertThat(kafka.nodes().get(2).logFile()).isRegularFile();
        assertThat(URI.create(kafka.schemaRegistryUrl() + "/subjects").toURL().openStream()).hasContent("[]");
        assertThat(kafka.nodes().get(0).restUrl()).isEqualTo(kafka.restUrl());
        assertThat(URI.create(kafka.nodes().get(2).restUrl() + "/brokers").toURL().openStream()).isNotEmpty();
        assertThat(URI.create(kafka.nodes().get(2).httpUrl() + "/metrics").toURL().openStream()).isNotEmpty();
    }

    @Test
    @OttlaTest(topics = "counts")
    void streamsCountsExactlyOnce(Cluster kafka, @TempDir Path state) throws Exception {
        produce(kafka, "tea", "coffee", "tea");
        var topology = new StreamsBuilder();
        topology.<String, String>stream("orders").groupBy((key, item) -> item).count().toStream()
                .mapValues((item, count) -> item + "=" + count).to("counts");
        var config = new StreamsConfig(settings(kafka, Map.of(
                "application.id", "counter", "processing.guarantee", "exactly_once_v2", "state.dir", state.toString(),
                "default.key.serde", Serdes.StringSerde.class, "default.value.serde", Serdes.StringSerde.class,
                "statestore.cache.max.bytes", 0)));
        try (var streams = new KafkaStreams(topology.build(), config)) {
            streams.start();
            assertThat(consume(kafka, "counts", "classic", 3)).containsExactly("tea=1", "coffee=1", "tea=2");
        }
    }
}
