package ottla;

import java.lang.annotation.Documented;
import java.lang.annotation.ElementType;
import java.lang.annotation.Inherited;
import java.lang.annotation.Retention;
import java.lang.annotation.RetentionPolicy;
import java.lang.annotation.Target;
import org.junit.jupiter.api.extension.ExtendWith;

/**
 * Gives each test that has a {@link Cluster} parameter a fresh cluster. The test's {@code @BeforeEach} and
 * {@code @AfterEach} methods receive the same one, and a failure of the test includes the end of the brokers' logs.
 *
 * <p>The annotation extends those of supertypes and meta-annotations. On a method or a {@code @Nested} class, it also
 * extends those of the enclosing classes, and its tests do not use their shared cluster.
 */
@Documented
@Inherited
@Retention(RetentionPolicy.RUNTIME)
@Target({ElementType.TYPE, ElementType.METHOD})
@ExtendWith(OttlaExtension.class)
public @interface OttlaTest {
    /** The number of nodes. The default is that of the enclosing annotation, or else 1. */
    int nodes() default 0;

    /** The id of the first node. The default is that of the enclosing annotation, or else 1. */
    int firstNodeId() default -1;

    /** The Kafka port of the first node, from which the others count up, or that of each node. The default is free ports. */
    int[] ports() default {};

    /** The ports of the schema registry, in the form of {@link #ports}. */
    int[] registryPorts() default {};

    /** Extra listeners, in the form of {@link Cluster.Builder#listeners}. */
    String[] listeners() default {};

    /** Broker settings, each as {@code KEY=VALUE}. */
    String[] settings() default {};

    /** Topics to create, each as {@code NAME} or {@code NAME:PARTITIONS}. */
    String[] topics() default {};

    /** Requires TLS and a SCRAM login, which {@link Cluster#clientSettings} then includes. */
    boolean secure() default false;

    /**
     * Shares one cluster among all tests of the annotated class, or all invocations of the annotated method.
     * {@code @BeforeAll} and {@code @AfterAll} methods can then receive it too.
     */
    boolean shared() default false;

    /**
     * Like {@link #shared}, but the cluster lasts until the JVM exits, and serves every class and method whose
     * annotation is global and has the same options. Put it on a base class or on an annotation of your own.
     */
    boolean global() default false;
}
