package ottla;

import java.lang.annotation.Annotation;
import java.lang.reflect.AnnotatedElement;
import java.lang.reflect.Field;
import java.util.ArrayList;
import java.util.HashSet;
import java.util.LinkedHashSet;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.Set;
import java.util.concurrent.ConcurrentHashMap;
import org.junit.jupiter.api.extension.AfterAllCallback;
import org.junit.jupiter.api.extension.AfterEachCallback;
import org.junit.jupiter.api.extension.ExtensionConfigurationException;
import org.junit.jupiter.api.extension.ExtensionContext;
import org.junit.jupiter.api.extension.ParameterContext;
import org.junit.jupiter.api.extension.ParameterResolutionException;
import org.junit.jupiter.api.extension.ParameterResolver;
import org.junit.platform.commons.support.HierarchyTraversalMode;
import org.junit.platform.commons.support.ReflectionSupport;
import org.opentest4j.TestAbortedException;

/**
 * The JUnit Jupiter extension behind {@link OttlaTest}.
 *
 * <p>Registered with {@code @ExtendWith} alone, it starts no cluster, but still adds to a failure the logs of each
 * {@link Cluster} in a field of the test, such as a Spring bean.
 */
public final class OttlaExtension implements ParameterResolver, AfterEachCallback, AfterAllCallback {
    private static final ExtensionContext.Namespace NAMESPACE = ExtensionContext.Namespace.create(OttlaExtension.class);
    /** By their options. JUnit's root store would not do, because a build tool may start a new run for each class. */
    private static final Map<Set<String>, Slot> GLOBAL = new ConcurrentHashMap<>();

    /** Lets a constructor receive the cluster of its test. JUnit calls this method since 5.12. */
    @Override
    public ExtensionContextScope getTestInstantiationExtensionContextScope(ExtensionContext root) {
        return ExtensionContextScope.TEST_METHOD;
    }

    @Override
    public boolean supportsParameter(ParameterContext parameter, ExtensionContext context) {
        return parameter.getParameter().getType() == Cluster.class && !annotated(context).isEmpty();
    }

    @Override
    public Cluster resolveParameter(ParameterContext parameter, ExtensionContext context) {
        ExtensionContext owner = owner(context).orElseThrow(() -> new ParameterResolutionException(
                parameter.getDeclaringExecutable() + " runs outside a test, so its Cluster needs @OttlaTest(shared = true)"));
        return slot(owner).start(builder(context));
    }

    @Override
    public void afterEach(ExtensionContext context) {
        attachLogs(context);
    }

    @Override
    public void afterAll(ExtensionContext context) {
        attachLogs(context);
    }

    /** Returns the annotations of a class or a method, with those of supertypes and meta-annotations first. */
    private static List<OttlaTest> annotations(ExtensionContext context) {
        List<OttlaTest> found = new ArrayList<>();
        context.getElement().ifPresent(element -> collect(element, new HashSet<>(), found));
        return found;
    }

    private static void collect(AnnotatedElement element, Set<AnnotatedElement> visited, List<OttlaTest> found) {
        if (element == null || !visited.add(element)) {
            return;
        }
        if (element instanceof Class) {
            collect(((Class<?>) element).getSuperclass(), visited, found);
            for (Class<?> implemented : ((Class<?>) element).getInterfaces()) {
                collect(implemented, visited, found);
            }
        }
        for (Annotation annotation : element.getDeclaredAnnotations()) {
            collect(annotation.annotationType(), visited, found);
        }
        Optional.ofNullable(element.getDeclaredAnnotation(OttlaTest.class)).ifPresent(found::add);
    }

    /** Returns the contexts that declare an annotation, from the outermost class to the method. */
    private static List<ExtensionContext> annotated(ExtensionContext context) {
        Optional<ExtensionContext> parent = context.getParent();
        List<ExtensionContext> contexts = parent.map(OttlaExtension::annotated).orElseGet(ArrayList::new);
        // An invocation of a parameterised test has the same element as its parent.
        if (!annotations(context).isEmpty() && !context.getElement().equals(parent.flatMap(ExtensionContext::getElement))) {
            contexts.add(context);
        }
        return contexts;
    }

    /** Returns the context whose end closes the cluster, unless the cluster is global. */
    private static Optional<ExtensionContext> owner(ExtensionContext context) {
        return annotated(context).stream()
                .reduce((outer, inner) -> inner)
                .filter(innermost -> annotations(innermost).stream().anyMatch(options -> options.shared() || options.global()))
                .or(() -> context.getTestMethod().map(method -> context));
    }

    private static Slot slot(ExtensionContext owner) {
        if (annotations(owner).stream().anyMatch(OttlaTest::global)) {
            return GLOBAL.computeIfAbsent(Set.copyOf(builder(owner).arguments()), _ -> new Slot());
        }
        // A store also returns the values of its parents, so each owner needs its own key.
        return owner.getStore(NAMESPACE).getOrComputeIfAbsent(owner.getUniqueId(), id -> new Slot(), Slot.class);
    }

    private static Cluster.Builder builder(ExtensionContext context) {
        Cluster.Builder builder = Cluster.builder();
        List<OttlaTest> all = new ArrayList<>();
        annotated(context).forEach(declaring -> all.addAll(annotations(declaring)));
        for (OttlaTest options : all) {
            builder.topics(options.topics()).listeners(options.listeners());
            if (options.firstNodeId() != -1) {
                builder.firstNodeId(options.firstNodeId());
            }
            if (options.ports().length > 0) {
                builder.ports(options.ports());
            }
            if (options.registryPorts().length > 0) {
                builder.registryPorts(options.registryPorts());
            }
            if (options.nodes() != 0) {
                builder.nodes(options.nodes());
            }
            if (options.secure()) {
                builder.secure(true);
            }
            for (String setting : options.settings()) {
                String[] keyAndValue = setting.split("=", 2);
                if (keyAndValue.length != 2) {
                    throw new ExtensionConfigurationException("The @OttlaTest setting \"" + setting + "\" is not KEY=VALUE");
                }
                builder.setting(keyAndValue[0], keyAndValue[1]);
            }
        }
        return builder;
    }

    /** The logs travel with the exception, because the output of parallel tests is interleaved. */
    private static void attachLogs(ExtensionContext context) {
        Throwable failure = context.getExecutionException().orElse(null);
        if (failure == null || failure instanceof TestAbortedException) {
            return;
        }
        Set<Cluster> clusters = new LinkedHashSet<>();
        owner(context).map(owner -> slot(owner).cluster).ifPresent(clusters::add);
        context.getTestInstances().ifPresent(tests -> tests.getAllInstances().forEach(test -> addFields(test, clusters)));
        for (Cluster cluster : clusters) {
            try {
                failure.addSuppressed(new BrokerLogs(cluster + "\n" + cluster.logs()));
            } catch (ClusterException e) {
                failure.addSuppressed(new BrokerLogs(cluster + ": " + e.getMessage()));
            }
        }
    }

    private static void addFields(Object test, Set<Cluster> clusters) {
        for (Field field : ReflectionSupport.findFields(
                test.getClass(), field -> field.getType() == Cluster.class, HierarchyTraversalMode.TOP_DOWN)) {
            ReflectionSupport.tryToReadFieldValue(field, test).toOptional().map(Cluster.class::cast).ifPresent(clusters::add);
        }
    }

    /** Holds a cluster from its first use until JUnit closes the store. Before 5.13, JUnit ignores AutoCloseable. */
    @SuppressWarnings("deprecation")
    private static final class Slot implements AutoCloseable, ExtensionContext.Store.CloseableResource {
        private volatile Cluster cluster;

        synchronized Cluster start(Cluster.Builder builder) {
            if (cluster == null) {
                cluster = builder.start();
            }
            return cluster;
        }

        @Override
        public synchronized void close() {
            if (cluster != null) {
                cluster.close();
            }
        }
    }

    private static final class BrokerLogs extends Exception {
        private static final long serialVersionUID = 1;

        BrokerLogs(String logs) {
            super(logs, null, false, false);
        }
    }
}
