package ottla.spring;

import java.util.LinkedHashMap;
import java.util.List;
import java.util.Locale;
import java.util.Map;
import java.util.Optional;
import java.util.Set;
import java.util.stream.Stream;
import ottla.Cluster;

/** Translates the {@code brokerProperties} of a test, which are written for Apache Kafka, to the options of a cluster. */
final class BrokerProperties {
    /** The cluster assigns these itself. It derives its extra listeners from those that describe listeners. */
    private static final Set<String> ASSIGNED = Set.of(
            "advertised.listeners", "broker.id", "controller.listener.names", "controller.quorum.bootstrap.servers",
            "controller.quorum.voters", "inter.broker.listener.name", "listener.security.protocol.map", "listeners", "log.dir",
            "log.dirs", "metadata.log.dir", "node.id", "port", "process.roles", "security.inter.broker.protocol");
    /** A cluster creates these topics at its start. Kafka creates them on first use, and until then accepts a value that is too high. */
    private static final Set<String> REPLICATION_FACTORS = Set.of("offsets.topic.replication.factor", "transaction.state.log.replication.factor");
    /** The cluster's own listener has this name, so a test's listener of that name gets {@link #RENAMED}. */
    private static final String PLAINTEXT = "PLAINTEXT";
    private static final String RENAMED = "EMBEDDED";

    private final Map<String, ?> properties;
    /** The {@code host:port} of each listener for clients, by name. */
    private final Map<String, String> listeners;

    BrokerProperties(Map<String, ?> properties) {
        this.properties = properties;
        listeners = pairs("listeners", "://");
        listeners.remove("CONTROLLER");
        items("controller.listener.names").forEach(name -> listeners.remove(name.toUpperCase(Locale.ROOT)));
    }

    /** Returns the listener whose addresses the test receives, unless that is the cluster's own. Spring's broker reports EXTERNAL. */
    Optional<String> reportedListener() {
        return (listeners.containsKey("EXTERNAL") ? Optional.of("EXTERNAL") : listeners.keySet().stream().findFirst()).map(BrokerProperties::rename);
    }

    void applyTo(Cluster.Builder cluster, int nodes) {
        String prefix = "listener.name.plaintext.";
        properties.forEach((key, value) -> {
            if (key.startsWith(prefix) && listeners.containsKey(PLAINTEXT)) {
                cluster.setting("listener.name." + RENAMED.toLowerCase(Locale.ROOT) + "." + key.substring(prefix.length()), value);
            } else if (REPLICATION_FACTORS.contains(key) && value.toString().strip().matches("\\d{1,9}")) {
                cluster.setting(key, Math.min(Integer.parseInt(value.toString().strip()), nodes));
            } else if (!ASSIGNED.contains(key)) {
                cluster.setting(key, value);
            }
        });
        Map<String, String> protocols = pairs("listener.security.protocol.map", ":");
        Map<String, String> advertised = pairs("advertised.listeners", "://");
        listeners.forEach((name, address) -> {
            int colon = address.lastIndexOf(':');
            if (colon < 0) {
                throw new IllegalArgumentException("The broker property listeners has no port for " + name);
            }
            String host = colon == 0 ? "0.0.0.0" : address.substring(0, colon);
            cluster.listeners(rename(name) + ",port=" + address.substring(colon + 1)
                    + (host.equals("localhost") ? "" : ",host=" + host)
                    + (protocols.containsKey(name) ? ",protocol=" + protocols.get(name) : "")
                    + (advertised.getOrDefault(name, ":").startsWith(":") ? "" : ",advertise=" + advertised.get(name)));
        });
    }

    private static String rename(String listener) {
        return listener.equals(PLAINTEXT) ? RENAMED : listener;
    }

    private List<String> items(String key) {
        return Stream.ofNullable(properties.get(key)).flatMap(value -> Stream.of(value.toString().split(",")))
                .map(String::strip).filter(item -> !item.isEmpty()).toList();
    }

    /** Splits each item of a list into the name of a listener and a value. */
    private Map<String, String> pairs(String key, String separator) {
        Map<String, String> pairs = new LinkedHashMap<>();
        for (String item : items(key)) {
            String[] parts = item.split(separator, 2);
            if (parts.length != 2) {
                throw new IllegalArgumentException("The broker property " + key + " has \"" + item + "\", which is not NAME" + separator + "VALUE");
            }
            pairs.put(parts[0].strip().toUpperCase(Locale.ROOT), parts[1].strip());
        }
        return pairs;
    }
}
