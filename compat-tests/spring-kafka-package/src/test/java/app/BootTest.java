package app;

import static java.util.concurrent.TimeUnit.SECONDS;
import static org.assertj.core.api.Assertions.assertThat;

import org.junit.jupiter.api.Test;
import org.springframework.beans.factory.annotation.Autowired;
import org.springframework.beans.factory.annotation.Value;
import org.springframework.boot.test.context.SpringBootTest;
import org.springframework.kafka.core.KafkaTemplate;
import org.springframework.kafka.test.context.EmbeddedKafka;

/** Its context stays in Spring's cache, so the broker must end with the JVM. */
@SpringBootTest(properties = {"spring.kafka.consumer.auto-offset-reset=earliest", "spring.kafka.producer.transaction-id-prefix=app-"})
@EmbeddedKafka(topics = "orders")
class BootTest {
    @Autowired KafkaTemplate<String, String> template;
    @Autowired OrderListener listener;

    @Test
    void theListenerReceivesATransaction(@Value("${spring.kafka.bootstrap-servers}") String servers) throws Exception {
        Brokers.ottlaSettings(servers);
        template.executeInTransaction(operations -> operations.send("orders", "first"));
        assertThat(listener.orders.poll(60, SECONDS)).isEqualTo("first");
    }
}
