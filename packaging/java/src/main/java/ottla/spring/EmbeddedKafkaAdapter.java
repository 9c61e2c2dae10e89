package ottla.spring;

import java.io.IOException;
import java.io.InputStream;
import java.lang.invoke.MethodHandles;

/**
 * Makes Spring Kafka's embedded broker an {@link OttlaKafkaBroker}.
 *
 * <p>Spring has no extension point for the broker: its JUnit condition, its context customizer, its global listener and
 * many tests call {@code new EmbeddedKafkaKraftBroker}. So a {@link StandIn} is defined under that name before the JVM
 * loads Spring's class. Unlike a class of the same name in this jar, that does not depend on the order of the class path.
 */
public final class EmbeddedKafkaAdapter {
    static final String OPT_OUT = "Set the system property ottla.embedded.kafka=false to run these tests on Apache Kafka";
    private static final String PACKAGE = "org.springframework.kafka.test.";

    private static boolean isInstalled;

    private EmbeddedKafkaAdapter() {}

    /**
     * Replaces the broker, unless spring-kafka-test is absent or the system property {@code ottla.embedded.kafka} is
     * {@code false}. The JUnit Platform and Spring's test context call this method. Other code must call it before it
     * uses a class that refers to {@code EmbeddedKafkaKraftBroker}.
     *
     * @throws IllegalStateException if the JVM has already loaded Spring's broker
     */
    public static synchronized void install() {
        if (isInstalled || "false".equalsIgnoreCase(System.getProperty("ottla.embedded.kafka"))) {
            return;
        }
        Class<?> neighbour;
        try {
            neighbour = Class.forName(PACKAGE + "EmbeddedKafkaBroker", false, EmbeddedKafkaAdapter.class.getClassLoader());
        } catch (ClassNotFoundException e) {
            return;
        }
        replace("EmbeddedKafkaKraftBroker", OttlaKafkaBroker.class, neighbour);
        replace("EmbeddedKafkaZKBroker", ZooKeeperBroker.class, neighbour);
        isInstalled = true;
    }

    /** Does nothing if this release of Spring Kafka has no class of that name. */
    private static void replace(String name, Class<?> base, Class<?> neighbour) {
        try (InputStream original = neighbour.getResourceAsStream(name + ".class")) {
            if (original != null) {
                // This fails if the class loader has already defined a class of that name.
                MethodHandles.privateLookupIn(neighbour, MethodHandles.lookup()).defineClass(new StandIn(base).replacing(original.readAllBytes()));
            }
        } catch (IOException | IllegalAccessException | LinkageError e) {
            throw new IllegalStateException("ottla cannot replace Spring's " + name + ": " + e.getMessage()
                    + ". Call ottla.spring.EmbeddedKafkaAdapter.install() before that class is loaded. " + OPT_OUT, e);
        }
    }
}
