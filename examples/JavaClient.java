import java.time.Duration;
import java.util.List;
import java.util.Map;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;

/** Produces three records with Apache Kafka's Java client, and consumes them in a group. */
public class JavaClient {
    public static void main(String[] args) throws Exception {
        String bootstrapServers = args.length > 0 ? args[0] : "localhost:9092";
        String topic = "java-example";
        List<String> orders = List.of("apples", "bread", "cheese");

        Map<String, Object> producerConfig = Map.of("bootstrap.servers", bootstrapServers);
        try (var producer = new KafkaProducer<>(producerConfig, new StringSerializer(), new StringSerializer())) {
            for (int i = 0; i < orders.size(); i++) {
                producer.send(new ProducerRecord<>(topic, "order-" + (i + 1), orders.get(i))).get();
            }
        }

        Map<String, Object> consumerConfig = Map.of(
                "bootstrap.servers", bootstrapServers,
                "group.id", "java-example",
                "auto.offset.reset", "earliest",
                "enable.auto.commit", false);
        try (var consumer = new KafkaConsumer<>(consumerConfig, new StringDeserializer(), new StringDeserializer())) {
            consumer.subscribe(List.of(topic));
            int received = 0;
            while (received < orders.size()) {
                for (var record : consumer.poll(Duration.ofSeconds(1))) {
                    System.out.printf("offset %d: %s = %s%n", record.offset(), record.key(), record.value());
                    received++;
                }
            }
            consumer.commitSync();
        }
    }
}
