import java.io.FileReader;
import java.util.Properties;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.serialization.StringSerializer;

/**
 * Writes NAME:0, NAME:1 and so on to the partitions of a topic in turn, in bursts, until a byte arrives on standard input.
 *
 * <p>Arguments: NAME TOPIC PROPERTIES_FILE. Output lines: "VALUE PARTITION OFFSET" and "failed ERROR".
 */
public class SequenceProducer {
    public static void main(String[] args) throws Exception {
        Properties settings = new Properties();
        settings.load(new FileReader(args[2]));
        try (var producer = new KafkaProducer<>(settings, new StringSerializer(), new StringSerializer())) {
            int partitions = producer.partitionsFor(args[1]).size();
            for (int sequence = 0; System.in.available() == 0; sequence++) {
                String value = args[0] + ":" + sequence;
                producer.send(new ProducerRecord<>(args[1], sequence % partitions, null, value), (stored, error) ->
                    System.out.println(error == null ? value + " " + stored.partition() + " " + stored.offset() : "failed " + error));
                Thread.sleep(sequence % 5 == 0 ? 250 : 0);
            }
        }
    }
}
