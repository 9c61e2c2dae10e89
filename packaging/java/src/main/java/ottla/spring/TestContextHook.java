package ottla.spring;

import java.util.List;
import org.springframework.test.context.ContextConfigurationAttributes;
import org.springframework.test.context.ContextCustomizer;
import org.springframework.test.context.ContextCustomizerFactory;

/**
 * Installs the adapter for a Spring test that runs without the JUnit Platform, as under TestNG. Spring finds it in
 * {@code spring.factories}, and calls every factory before any customizer starts a broker.
 */
final class TestContextHook implements ContextCustomizerFactory {
    @Override
    public ContextCustomizer createContextCustomizer(Class<?> testClass, List<ContextConfigurationAttributes> attributes) {
        EmbeddedKafkaAdapter.install();
        return null;
    }
}
