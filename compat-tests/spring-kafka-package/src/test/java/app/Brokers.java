package app;

import static org.assertj.core.api.Assertions.assertThat;

import java.util.List;
import java.util.Map;
import org.apache.kafka.clients.admin.Admin;
import org.apache.kafka.clients.admin.Config;
import org.apache.kafka.clients.admin.TopicDescription;
import org.apache.kafka.common.config.ConfigResource;

/** Asks the brokers themselves, so that no test depends on a class of ottla. */
final class Brokers {
    private Brokers() {}

    /** Returns the settings of node 0, after it has checked that they include one that only ottla has. */
    static Config ottlaSettings(String servers) throws Exception {
        return ottlaSettings(Map.of("bootstrap.servers", servers));
    }

    static Config ottlaSettings(Map<String, Object> client) throws Exception {
        try (Admin admin = Admin.create(client)) {
            var node = new ConfigResource(ConfigResource.Type.BROKER, "0");
            Config settings = admin.describeConfigs(List.of(node)).all().get().get(node);
            assertThat(settings.get("acks.all.durability")).as("the broker is not ottla").isNotNull();
            return settings;
        }
    }

    static TopicDescription topic(String servers, String name) throws Exception {
        try (Admin admin = Admin.create(Map.of("bootstrap.servers", servers))) {
            return admin.describeTopics(List.of(name)).allTopicNames().get().get(name);
        }
    }
}
