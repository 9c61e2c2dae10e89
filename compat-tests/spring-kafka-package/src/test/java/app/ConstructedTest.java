package app;

import static org.assertj.core.api.Assertions.assertThat;
import static org.assertj.core.api.Assertions.assertThatThrownBy;

import java.net.ConnectException;
import java.net.InetAddress;
import java.net.ServerSocket;
import java.net.Socket;
import java.util.Map;
import org.junit.jupiter.api.Test;
import org.springframework.beans.factory.annotation.Autowired;
import org.springframework.context.annotation.Bean;
import org.springframework.context.annotation.Configuration;
import org.springframework.kafka.test.EmbeddedKafkaBroker;
import org.springframework.kafka.test.EmbeddedKafkaKraftBroker;
import org.springframework.test.annotation.DirtiesContext;
import org.springframework.test.context.junit.jupiter.SpringJUnitConfig;

/** Tests that call the constructor themselves. */
@SpringJUnitConfig
@DirtiesContext
class ConstructedTest {
    @Autowired EmbeddedKafkaKraftBroker bean;

    @Configuration
    static class Beans {
        @Bean
        EmbeddedKafkaKraftBroker broker() {
            return new EmbeddedKafkaKraftBroker(1, 1, "orders");
        }
    }

    @Test
    void aBeanIsStarted() throws Exception {
        Brokers.ottlaSettings(bean.getBrokersAsString());
        assertThat(bean.doWithAdminFunction(admin -> admin.listTopics().names()).get()).containsExactly("orders");
        assertThatThrownBy(bean::getCluster).isInstanceOf(UnsupportedOperationException.class).hasMessageContaining("ottla.embedded.kafka=false");
    }

    @Test
    void thePortsAreFixedUntilTheBrokerIsDestroyed() throws Exception {
        int port = Integer.getInteger("test.broker.port");
        EmbeddedKafkaKraftBroker broker = new EmbeddedKafkaKraftBroker(2, 1).kafkaPorts(port, 0);
        broker.afterPropertiesSet();
        try {
            assertThat(broker.getBrokersAsString()).startsWith("localhost:" + port + ",localhost:");
            Brokers.ottlaSettings("localhost:" + port);
        } finally {
            broker.destroy();
        }
        assertThatThrownBy(() -> new Socket("127.0.0.1", port).close()).isInstanceOf(ConnectException.class);
    }

    @Test
    void optionsThatSpringsBrokerDoesNotUseFailNoStart() throws Exception {
        try (ServerSocket taken = new ServerSocket(0, 1, InetAddress.getLoopbackAddress())) {
            EmbeddedKafkaBroker broker = new EmbeddedKafkaKraftBroker(1, 1).kafkaPorts(taken.getLocalPort())
                    .brokerProperties(Map.of("transaction.state.log.replication.factor", "3"));
            broker.afterPropertiesSet();
            try {
                Brokers.ottlaSettings(broker.getBrokersAsString());
            } finally {
                broker.destroy();
            }
        }
    }

    @Test
    void aListenerRequiresALogin() throws Exception {
        String module = "org.apache.kafka.common.security.plain.PlainLoginModule required ";
        EmbeddedKafkaBroker broker = new EmbeddedKafkaKraftBroker(1, 1).brokerProperties(Map.of(
                "listeners", "CONTROLLER://localhost:0,EXTERNAL://localhost:0",
                "listener.security.protocol.map", "EXTERNAL:SASL_PLAINTEXT,CONTROLLER:PLAINTEXT",
                "sasl.enabled.mechanisms", "PLAIN",
                "sasl.mechanism.inter.broker.protocol", "PLAIN",
                "listener.name.external.plain.sasl.jaas.config", module + "user_app=\"secret\";"));
        broker.afterPropertiesSet();
        try {
            Brokers.ottlaSettings(Map.of("bootstrap.servers", broker.getBrokersAsString(), "security.protocol", "SASL_PLAINTEXT",
                    "sasl.mechanism", "PLAIN", "sasl.jaas.config", module + "username=\"app\" password=\"secret\";"));
        } finally {
            broker.destroy();
        }
    }
}
