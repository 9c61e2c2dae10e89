package app;

import static org.assertj.core.api.Assertions.assertThat;
import static org.junit.jupiter.api.Assertions.fail;

import java.lang.annotation.Retention;
import java.lang.annotation.RetentionPolicy;
import java.util.List;
import java.util.Set;
import java.util.concurrent.ConcurrentHashMap;
import java.util.stream.Stream;
import org.junit.jupiter.api.AfterAll;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.BeforeAll;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Nested;
import org.junit.jupiter.api.RepeatedTest;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.Timeout;
import org.junit.jupiter.api.extension.ExtendWith;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.ValueSource;
import org.junit.platform.engine.DiscoverySelector;
import org.junit.platform.engine.TestExecutionResult;
import org.junit.platform.engine.discovery.DiscoverySelectors;
import org.junit.platform.testkit.engine.EngineTestKit;
import ottla.Cluster;
import ottla.OttlaExtension;
import ottla.OttlaTest;

/** Runs each static class as a suite of its own, and checks the outcome. */
class ExtensionTest {
    static List<Throwable> failures(Class<?>... suite) {
        return EngineTestKit.engine("junit-jupiter").enableImplicitConfigurationParameters(true)
                .selectors(Stream.of(suite).map(DiscoverySelectors::selectClass).toArray(DiscoverySelector[]::new))
                .execute().allEvents().failed()
                .map(event -> event.getRequiredPayload(TestExecutionResult.class).getThrowable().orElseThrow()).toList();
    }

    static void assertClosed(Set<Cluster> clusters, int count) {
        assertThat(clusters).hasSize(count).allSatisfy(kafka -> assertThat(kafka.dataDir()).doesNotExist());
    }

    @OttlaTest(topics = "orders")
    static class Fresh {
        static final Set<Cluster> SEEN = ConcurrentHashMap.newKeySet();
        final Cluster constructed;

        Fresh(Cluster kafka) {
            constructed = kafka;
        }

        @BeforeEach
        @AfterEach
        void around(Cluster kafka) {
            assertThat(kafka).isSameAs(constructed);
            assertThat(kafka.leader("orders")).isEqualTo(1);
        }

        @ParameterizedTest
        @ValueSource(ints = {1, 2})
        void parameterised(int invocation, Cluster kafka) {
            assertThat(kafka).isSameAs(constructed);
            SEEN.add(kafka);
        }

        @Nested
        @OttlaTest(topics = "payments")
        class Inner {
            @Test
            void hasBothTopics(Cluster kafka) {
                assertThat(kafka.leader("payments")).isEqualTo(kafka.leader("orders"));
                SEEN.add(kafka);
            }
        }
    }

    @Test
    void eachTestHasItsOwnCluster() {
        assertThat(failures(Fresh.class)).isEmpty();
        assertClosed(Fresh.SEEN, 3);
    }

    @OttlaTest(shared = true, topics = "orders")
    abstract static class SharedBase {}

    static class Shared extends SharedBase {
        static final Set<Cluster> SHARED = ConcurrentHashMap.newKeySet();
        static final Set<Cluster> OWN = ConcurrentHashMap.newKeySet();

        @BeforeAll
        @AfterAll
        static void around(Cluster kafka) {
            assertThat(kafka.leader("orders")).isEqualTo(1);
            SHARED.add(kafka);
        }

        @RepeatedTest(3)
        void repeated(Cluster kafka) {
            SHARED.add(kafka);
        }

        @RepeatedTest(3)
        @OttlaTest(shared = true)
        void sharedByItsRepetitions(Cluster kafka) {
            OWN.add(kafka);
        }

        @Test
        @OttlaTest
        void fresh(Cluster kafka) {
            OWN.add(kafka);
        }

        @Nested
        class Inner {
            @Test
            void nested(Cluster kafka) {
                SHARED.add(kafka);
            }
        }
    }

    @Test
    void aClassSharesOneCluster() {
        assertThat(failures(Shared.class)).isEmpty();
        assertClosed(Shared.SHARED, 1);
        assertClosed(Shared.OWN, 2);
        assertThat(Shared.OWN).doesNotContainAnyElementsOf(Shared.SHARED);
    }

    @OttlaTest(global = true, topics = {"orders", "payments"})
    static class Global {
        static final Set<Cluster> SEEN = ConcurrentHashMap.newKeySet();

        @BeforeAll
        static void before(Cluster kafka) {
            SEEN.add(kafka);
        }

        @Test
        void isRunning(Cluster kafka) {
            assertThat(kafka.leader("orders")).isEqualTo(1);
            SEEN.add(kafka);
        }
    }

    static class GlobalByInheritance extends Global {}

    static class GlobalMethods {
        @Test
        @OttlaTest(global = true, topics = {"payments", "orders"})
        void sameOptions(Cluster kafka) {
            Global.SEEN.add(kafka);
        }

        @Test
        @OttlaTest(global = true, topics = "refunds")
        void otherOptions(Cluster kafka) {
            assertThat(kafka.leader("refunds")).isEqualTo(1);
            Global.SEEN.add(kafka);
        }
    }

    @Test
    void theJvmHasOneClusterForEachSetOfOptions() {
        assertThat(failures(Global.class)).isEmpty();
        assertThat(failures(GlobalByInheritance.class, GlobalMethods.class)).isEmpty();
        assertThat(Global.SEEN).hasSize(2).allSatisfy(kafka -> assertThat(kafka.dataDir()).exists());
    }

    @Retention(RetentionPolicy.RUNTIME)
    @OttlaTest(nodes = 2)
    @interface TwoNodes {}

    @TwoNodes
    @OttlaTest(topics = "payments")
    static class Merged extends SharedBase {
        @BeforeAll
        static void before(Cluster kafka) {
            assertThat(List.of(kafka.leader("orders"), kafka.leader("payments"))).isSubsetOf(1, 2);
        }

        @Test
        void hasTwoRegistries(Cluster kafka) {
            assertThat(kafka.schemaRegistryUrls().split(",")).hasSize(2).contains(kafka.schemaRegistryUrl());
        }
    }

    @Test
    void theAnnotationsOfSupertypesAndMetaAnnotationsAreMerged() {
        assertThat(failures(Merged.class)).isEmpty();
    }

    @ExtendWith(OttlaExtension.class)
    static class Failing {
        static Cluster field;

        @BeforeAll
        static void start() {
            field = Cluster.builder().topic("in-field").start();
        }

        @AfterAll
        static void close() {
            field.close();
        }

        @Test
        @OttlaTest(topics = "in-parameter")
        void fails(Cluster kafka) {
            kafka.kill(1);
            fail("expected");
        }
    }

    @Test
    void aFailureHasTheLogs() {
        assertThat(failures(Failing.class)).singleElement().satisfies(failure -> {
            assertThat(failure).hasMessage("expected");
            assertThat(failure.getSuppressed()).satisfiesExactly(
                    logs -> assertThat(logs).hasMessageContaining("in-parameter"),
                    logs -> assertThat(logs).hasMessageContaining("in-field"));
        });
    }

    @OttlaTest(topics = "orders")
    static class TimingOut {
        static final Set<Cluster> SEEN = ConcurrentHashMap.newKeySet();

        @Test
        @Timeout(1)
        void callsUntilItIsInterrupted(Cluster kafka) {
            SEEN.add(kafka);
            while (true) {
                kafka.leader("orders");
            }
        }
    }

    @Test
    void aTimedOutTestHasTheLogsAndIsCleanedUp() {
        assertThat(failures(TimingOut.class)).singleElement().satisfies(failure ->
                assertThat(failure).hasMessageContaining("timed out").hasStackTraceContaining("Created topic orders"));
        assertClosed(TimingOut.SEEN, 1);
    }

    @OttlaTest
    static class NotShared {
        @BeforeAll
        static void before(Cluster kafka) {}

        @Test
        void neverRuns() {}
    }

    static class BadSetting {
        @Test
        @OttlaTest(settings = "num.partitions")
        void neverRuns(Cluster kafka) {}
    }

    @Test
    void misuseIsExplained() {
        assertThat(failures(NotShared.class)).singleElement().asString().contains("@OttlaTest(shared = true)");
        assertThat(failures(BadSetting.class)).singleElement().asString().contains("\"num.partitions\" is not KEY=VALUE");
    }
}
