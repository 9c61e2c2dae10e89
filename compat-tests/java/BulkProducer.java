import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.util.Map;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.Semaphore;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.serialization.ByteArraySerializer;
import org.apache.kafka.common.serialization.StringSerializer;

/**
 * The Java program of rig/bulk.py, which describes its input and output. It runs from this source file.
 *
 * <p>Arguments: BOOTSTRAP TOPIC.
 */
public class BulkProducer {
    public static void main(String[] args) throws Exception {
        var input = new BufferedReader(new InputStreamReader(System.in));
        String[] load = input.readLine().split(" ");
        byte[] value = new byte[Integer.parseInt(load[1])];
        var window = new Semaphore(Integer.parseInt(load[2]));
        long pauseMs = Long.parseLong(load[3]);
        var endOfInput = CompletableFuture.supplyAsync(() -> input.lines().count());
        Map<String, Object> settings = Map.of("bootstrap.servers", args[0]);
        try (var producer = new KafkaProducer<>(settings, new StringSerializer(), new ByteArraySerializer())) {
            for (int next = 0; !endOfInput.isDone(); next++) {
                int sequence = next;
                Thread.sleep(pauseMs);
                window.acquire();
                producer.send(new ProducerRecord<>(args[1], load[0] + ":" + sequence, value), (stored, error) -> {
                    System.out.println(sequence + (error == null ? "" : " " + error.toString().replace('\n', ' ')));
                    window.release();
                });
            }
        }
    }
}
