import java.util.Map;
import java.util.Properties;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.serialization.ByteArrayDeserializer;
import org.apache.kafka.common.serialization.ByteArraySerializer;
import org.apache.kafka.common.serialization.Serdes;
import org.apache.kafka.streams.KafkaStreams;
import org.apache.kafka.streams.StreamsBuilder;
import org.apache.kafka.streams.errors.LogAndContinueProcessingExceptionHandler;
import org.apache.kafka.streams.kstream.Consumed;
import org.springframework.context.annotation.AnnotationConfigApplicationContext;
import org.springframework.context.annotation.Bean;
import org.springframework.context.annotation.Configuration;
import org.springframework.kafka.annotation.EnableKafka;
import org.springframework.kafka.annotation.KafkaListener;
import org.springframework.kafka.config.ConcurrentKafkaListenerContainerFactory;
import org.springframework.kafka.core.DefaultKafkaConsumerFactory;
import org.springframework.kafka.core.DefaultKafkaProducerFactory;
import org.springframework.kafka.core.KafkaTemplate;
import org.springframework.kafka.listener.DeadLetterPublishingRecoverer;
import org.springframework.kafka.listener.DefaultErrorHandler;
import org.springframework.kafka.retrytopic.RetryTopicConfiguration;
import org.springframework.kafka.retrytopic.RetryTopicConfigurationBuilder;
import org.springframework.scheduling.concurrent.ThreadPoolTaskScheduler;
import org.springframework.util.backoff.FixedBackOff;

/**
 * Applications that fail on every value that begins with "bad": Streams on topic streams, Spring on topic spring, and Spring with retry
 * topics on topic retried. Each writes its dead letters to TOPIC-dlt. Arguments: the bootstrap server and a state directory.
 */
@Configuration
@EnableKafka
public class FailingApps {
    private static String bootstrap;

    public static void main(String[] args) {
        bootstrap = args[0];
        Properties settings = new Properties();
        settings.putAll(Map.of("bootstrap.servers", bootstrap, "application.id", "streams", "state.dir", args[1], "commit.interval.ms", "100",
                "errors.dead.letter.queue.topic.name", "streams-dlt",
                "processing.exception.handler", LogAndContinueProcessingExceptionHandler.class.getName()));
        StreamsBuilder builder = new StreamsBuilder();
        builder.stream("streams", Consumed.with(Serdes.ByteArray(), Serdes.ByteArray())).foreach((key, value) -> process(value));
        new KafkaStreams(builder.build(), settings).start();
        new AnnotationConfigApplicationContext(FailingApps.class);
    }

    private static void process(byte[] value) {
        if (new String(value).startsWith("bad")) {
            throw new IllegalStateException("No customer for order " + value.length);
        }
    }

    @KafkaListener(topics = "spring", groupId = "spring")
    public void listen(ConsumerRecord<byte[], byte[]> record) {
        process(record.value());
    }

    @KafkaListener(topics = "retried", groupId = "retried")
    public void listenWithRetryTopics(ConsumerRecord<byte[], byte[]> record) {
        process(record.value());
    }

    @Bean
    public KafkaTemplate<byte[], byte[]> template() {
        Map<String, Object> settings = Map.of("bootstrap.servers", bootstrap, "linger.ms", "0");
        return new KafkaTemplate<>(new DefaultKafkaProducerFactory<>(settings, new ByteArraySerializer(), new ByteArraySerializer()));
    }

    @Bean
    public ConcurrentKafkaListenerContainerFactory<byte[], byte[]> kafkaListenerContainerFactory(KafkaTemplate<byte[], byte[]> template) {
        Map<String, Object> settings = Map.of("bootstrap.servers", bootstrap, "auto.offset.reset", "earliest", "fetch.max.wait.ms", "50");
        var factory = new ConcurrentKafkaListenerContainerFactory<byte[], byte[]>();
        factory.setConsumerFactory(new DefaultKafkaConsumerFactory<>(settings, new ByteArrayDeserializer(), new ByteArrayDeserializer()));
        var recoverer = new DeadLetterPublishingRecoverer(template, (record, error) -> new TopicPartition(record.topic() + "-dlt", -1));
        factory.setCommonErrorHandler(new DefaultErrorHandler(recoverer, new FixedBackOff(0, 0)));
        return factory;
    }

    @Bean
    public RetryTopicConfiguration retryTopics(KafkaTemplate<byte[], byte[]> template) {
        return RetryTopicConfigurationBuilder.newInstance().includeTopic("retried").maxAttempts(3).noBackoff().doNotAutoCreateRetryTopics()
                .autoStartDltHandler(false).create(template);
    }

    @Bean
    public ThreadPoolTaskScheduler scheduler() {
        return new ThreadPoolTaskScheduler();
    }
}
