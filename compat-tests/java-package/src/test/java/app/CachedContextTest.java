package app;

import static org.junit.jupiter.api.Assertions.assertEquals;

import org.junit.jupiter.api.Test;
import org.springframework.beans.factory.annotation.Autowired;
import org.springframework.boot.test.context.SpringBootTest;
import org.springframework.context.annotation.Import;
import org.springframework.kafka.core.KafkaTemplate;
import ottla.Cluster;

/** Shares its context, and so its cluster, with the guide's OrderListenerTest. */
@SpringBootTest(properties = "spring.kafka.consumer.auto-offset-reset=earliest")
@Import(TestKafka.class)
class CachedContextTest {
    @Test
    void theTemplateWritesToTheBean(@Autowired Cluster kafka, @Autowired KafkaTemplate<String, String> template) throws Exception {
        kafka.createTopic("invoices", 3);
        assertEquals(2, template.send("invoices", 2, "key", "value").get().getRecordMetadata().partition());
    }
}
