package app;

import static org.assertj.core.api.Assertions.assertThat;

import org.junit.jupiter.api.Test;

/** Runs only when it is named, because Spring's global broker does not combine with others. packages_java.py sets its properties. */
class GlobalBrokerCase {
    @Test
    void theListenerHasStartedTheBroker() throws Exception {
        String servers = System.getProperty("spring.kafka.bootstrap-servers");
        Brokers.ottlaSettings(servers);
        assertThat(servers).isEqualTo("localhost:" + System.getProperty("spring.kafka.embedded.ports"));
        assertThat(Brokers.topic(servers, "global").partitions()).hasSize(3);
    }
}
