import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.time.Duration;
import java.util.Collection;
import java.util.List;
import java.util.Map;
import java.util.Properties;
import java.util.concurrent.ConcurrentHashMap;
import java.util.stream.Collectors;
import org.apache.kafka.clients.consumer.ConsumerRebalanceListener;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.common.KafkaException;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.serialization.ByteArrayDeserializer;

/**
 * Runs many slow consumers in one JVM.
 *
 * <p>Input lines: "start NAME TOPIC KEY=VALUE...", "stall NAME", "poll NAME", "rejoin NAME" and "close NAME". Output lines: "NAME record PARTITION OFFSET",
 * "NAME owns PARTITION...", "NAME stalled" and "NAME failed ERROR".
 */
public class GroupConsumers {
    private static final Map<String, String> ORDERS = new ConcurrentHashMap<>();

    public static void main(String[] args) throws Exception {
        BufferedReader input = new BufferedReader(new InputStreamReader(System.in));
        for (String line; (line = input.readLine()) != null; ) {
            String[] words = line.split(" ");
            ORDERS.put(words[1], words[0]);
            if (words[0].equals("start")) {
                Properties settings = new Properties();
                for (int i = 3; i < words.length; i++) {
                    String[] setting = words[i].split("=", 2);
                    settings.put(setting[0], setting[1]);
                }
                new Thread(() -> run(words[1], words[2], settings)).start();
            }
        }
        System.exit(0);
    }

    private static void run(String name, String topic, Properties settings) {
        try (var consumer = new KafkaConsumer<>(settings, new ByteArrayDeserializer(), new ByteArrayDeserializer())) {
            consumer.subscribe(List.of(topic), new ConsumerRebalanceListener() {
                public void onPartitionsAssigned(Collection<TopicPartition> partitions) {}

                public void onPartitionsLost(Collection<TopicPartition> partitions) {}

                public void onPartitionsRevoked(Collection<TopicPartition> partitions) {
                    try {
                        consumer.commitSync();
                    } catch (KafkaException error) {
                        System.err.println(name + " could not commit while revoking: " + error);
                    }
                }
            });
            String owned = "";
            for (String order; !(order = ORDERS.get(name)).equals("close"); ) {
                if (ORDERS.replace(name, "rejoin", "poll")) {
                    consumer.enforceRebalance("the test says so");
                } else if (order.equals("stall")) {
                    if (ORDERS.replace(name, "stall", "stalled")) {
                        System.out.println(name + " stalled");
                    }
                } else if (!order.equals("stalled")) {
                    for (var record : consumer.poll(Duration.ofMillis(100))) {
                        System.out.println(name + " record " + record.partition() + " " + record.offset());
                    }
                    String now = consumer.assignment().stream().map(it -> " " + it.partition()).sorted().collect(Collectors.joining());
                    if (!now.equals(owned)) {
                        owned = now;
                        System.out.println(name + " owns" + owned);
                    }
                }
                Thread.sleep(20);
            }
        } catch (Exception error) {
            System.out.println(name + " failed " + error);
        }
    }
}
