package app;

import org.springframework.beans.factory.annotation.Autowired;
import org.springframework.context.annotation.Configuration;
import org.springframework.kafka.test.EmbeddedKafkaBroker;
import org.springframework.kafka.test.context.EmbeddedKafka;
import org.springframework.test.context.ContextConfiguration;
import org.springframework.test.context.TestContextManager;

/** Prepares a test as Spring does under TestNG or JUnit 4, after it has loaded the classes that its arguments name. */
@ContextConfiguration
@EmbeddedKafka
public class WithoutJUnit {
    @Autowired EmbeddedKafkaBroker broker;

    @Configuration
    static class Empty {}

    public static void main(String[] classes) throws Exception {
        for (String name : classes) {
            Class.forName(name);
        }
        WithoutJUnit test = new WithoutJUnit();
        new TestContextManager(WithoutJUnit.class).prepareTestInstance(test);
        try {
            Brokers.ottlaSettings(test.broker.getBrokersAsString());
            System.out.println("the broker is ottla");
        } finally {
            test.broker.destroy();
        }
    }
}
