import java.nio.ByteBuffer;
import java.time.Duration;
import java.util.Arrays;
import java.util.List;
import java.util.Map;
import java.util.SplittableRandom;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.serialization.ByteBufferDeserializer;
import org.apache.kafka.common.serialization.ByteBufferSerializer;
import org.apache.kafka.common.serialization.IntegerDeserializer;
import org.apache.kafka.common.serialization.IntegerSerializer;

/**
 * The clients of `cargo dev bench production`. Arguments: BOOTSTRAP TOPIC RECORDS_PER_SECOND WARMUP_SECONDS WINDOW_SECONDS.
 *
 * <p>It prints `start` and `stop` around the measured window, and then its results as one JSON object. A client error, or a record that is
 * lost, duplicated or corrupt, fails it. A record's key is its sequence number, which determines when it is due.
 */
public final class ProductionLoad {
    private static final int VALUE_BYTES = 1000;
    private static final int DISTINCT_VALUES = 1 << 20;
    private static final int TIMEOUT_SECONDS = 120;
    private static final Duration POLL = Duration.ofMillis(50);
    private static final long NOT_RECEIVED = -1;

    private final String topic;
    private final double rate;
    private final int warmupRecords;
    /** Nanoseconds from the schedule to the consumer, by sequence number. */
    private final long[] latencies;
    /** Each value is a slice of this array. */
    private final byte[] noise = new byte[DISTINCT_VALUES + VALUE_BYTES];
    private final KafkaProducer<Integer, ByteBuffer> producer;
    private final KafkaConsumer<Integer, ByteBuffer> consumer;
    private long firstDue;

    private ProductionLoad(String[] args) {
        topic = args[1];
        rate = Double.parseDouble(args[2]);
        warmupRecords = (int) (rate * Double.parseDouble(args[3]));
        latencies = new long[Math.addExact(warmupRecords, Math.max(1, (int) (rate * Double.parseDouble(args[4]))))];
        Arrays.fill(latencies, NOT_RECEIVED);
        new SplittableRandom(0).nextBytes(noise);
        producer = new KafkaProducer<>(Map.of(
                "bootstrap.servers", args[0], "enable.idempotence", true, "acks", "all", "linger.ms", 1,
                "key.serializer", IntegerSerializer.class, "value.serializer", ByteBufferSerializer.class));
        consumer = new KafkaConsumer<>(Map.of(
                "bootstrap.servers", args[0], "group.id", "production", "auto.offset.reset", "earliest",
                "key.deserializer", IntegerDeserializer.class, "value.deserializer", ByteBufferDeserializer.class));
    }

    public static void main(String[] args) {
        Thread.setDefaultUncaughtExceptionHandler((thread, error) -> fail(error.toString()));
        var load = new ProductionLoad(args);
        load.run();
        load.report();
    }

    private void run() {
        long deadline = System.nanoTime() + (long) ((latencies.length / rate + TIMEOUT_SECONDS) * 1e9);
        producer.partitionsFor(topic);
        consumer.subscribe(List.of(topic));
        do {
            consume(deadline, "the group's assignment");
        } while (consumer.assignment().isEmpty());
        firstDue = System.nanoTime();
        var sender = new Thread(this::produce);
        sender.start();
        while (sender.isAlive()) consume(deadline, "acknowledgements");
        // Reading to the end offsets also finds a duplicate that follows the last expected record.
        consumer.endOffsets(consumer.assignment()).forEach((partition, end) -> {
            while (consumer.position(partition) < end) consume(deadline, "the end of " + partition);
        });
        consumer.close();
    }

    private long due(int sequence) {
        return firstDue + (long) (sequence * 1e9 / rate);
    }

    private ByteBuffer value(int sequence) {
        return ByteBuffer.wrap(noise).slice((int) (sequence * 1009L % DISTINCT_VALUES), VALUE_BYTES);
    }

    private void produce() {
        try (producer) {
            for (int sequence = 0; sequence < latencies.length; sequence++) {
                // A wake-up for each record would take CPU time from the brokers.
                while (due(sequence) - System.nanoTime() > 0) Thread.sleep(1);
                if (sequence == warmupRecords) System.out.println("start");
                producer.send(new ProducerRecord<>(topic, sequence, value(sequence)), (metadata, error) -> {
                    if (error != null) fail("Produce failed: " + error);
                });
            }
            producer.flush();
            System.out.println("stop");
        } catch (InterruptedException error) {
            fail(error.toString());
        }
    }

    private void consume(long deadline, String awaited) {
        var records = consumer.poll(POLL);
        long now = System.nanoTime();
        if (now - deadline > 0) fail("Timed out waiting for " + awaited);
        for (var record : records) {
            int sequence = record.key();
            if (latencies[sequence] != NOT_RECEIVED) fail("Record " + sequence + " is duplicated in partition " + record.partition());
            if (!value(sequence).equals(record.value())) fail("Record " + sequence + " is corrupt in partition " + record.partition());
            latencies[sequence] = now - due(sequence);
        }
    }

    private void report() {
        long lost = Arrays.stream(latencies).filter(latency -> latency == NOT_RECEIVED).count();
        if (lost > 0) fail(lost + " of " + latencies.length + " acknowledged records are lost");
        long[] window = Arrays.stream(latencies).skip(warmupRecords).sorted().toArray();
        var json = new StringBuilder("{\"records\":" + window.length + ",\"checked_records\":" + latencies.length);
        Map.of("p50_ms", 0.5, "p99_ms", 0.99, "p999_ms", 0.999, "max_ms", 1.0).forEach((name, quantile) ->
                json.append(",\"" + name + "\":" + window[(int) Math.ceil(quantile * window.length) - 1] / 1e6));
        System.out.println(json + "}");
    }

    private static void fail(String problem) {
        System.err.println(problem);
        Runtime.getRuntime().halt(1);
    }
}
