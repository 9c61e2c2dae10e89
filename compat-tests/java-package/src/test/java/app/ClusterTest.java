package app;

import static org.assertj.core.api.Assertions.assertThat;
import static org.assertj.core.api.Assertions.assertThatThrownBy;

import java.net.ConnectException;
import java.net.Socket;
import java.net.URI;
import java.util.List;
import java.util.Map;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.Executors;
import java.util.stream.IntStream;
import org.apache.kafka.clients.admin.Admin;
import org.junit.jupiter.api.Test;
import ottla.Cluster;
import ottla.ClusterException;
import ottla.OttlaTest;

@OttlaTest(topics = "orders")
class ClusterTest {
    @Test
    void aFailedStartGivesTheCause() {
        assertThatThrownBy(Cluster.builder().setting("num.partitions", "many")::start)
                .isInstanceOf(ClusterException.class).hasMessageContaining("num.partitions");
        assertThatThrownBy(Cluster.builder().nodes(0)::start).isInstanceOf(ClusterException.class).hasMessageContaining("--nodes");
    }

    @Test
    @OttlaTest(firstNodeId = 0, listeners = "other", ports = Ports.KAFKA, registryPorts = Ports.REGISTRY)
    void theAnnotationFixesTheAddresses(Cluster kafka) throws Exception {
        assertThat(kafka.bootstrapServers()).isEqualTo("127.0.0.1:" + Ports.KAFKA);
        assertThat(kafka.schemaRegistryUrl()).isEqualTo("http://127.0.0.1:" + Ports.REGISTRY);
        try (Admin admin = Admin.create(Map.of("bootstrap.servers", kafka.bootstrapServers("other")))) {
            assertThat(admin.describeCluster().nodes().get()).map(node -> node.id() + "@" + node.host() + ":" + node.port())
                    .containsExactly("0@" + kafka.nodes().getFirst().address("OTHER"));
        }
        assertThatThrownBy(() -> kafka.bootstrapServers("missing")).hasMessageContaining("no extra listener named missing");
    }

    @Test
    void theRegistryStopsAlone(Cluster kafka) throws Exception {
        int port = URI.create(kafka.schemaRegistryUrl()).getPort();
        kafka.stopRegistry();
        assertThatThrownBy(() -> new Socket("127.0.0.1", port).close()).isInstanceOf(ConnectException.class);
        assertThat(kafka.leader("orders")).isEqualTo(1);
        kafka.startRegistry(1);
        new Socket("127.0.0.1", port).close();
    }

    @Test
    void aFailedCommandLeavesTheClusterUsable(Cluster kafka) {
        assertThatThrownBy(() -> kafka.kill(7)).isInstanceOf(ClusterException.class).hasMessageContaining("7");
        assertThatThrownBy(() -> kafka.createTopic("a\"b\\c\n\u00e9\ud83d\ude00")).hasMessageContaining("\u00e9\ud83d\ude00");
        assertThat(kafka.leader("orders")).isEqualTo(1);
    }

    @Test
    void anInterruptedCommandDoesNotShiftTheResponses(Cluster kafka) {
        Thread.currentThread().interrupt();
        assertThatThrownBy(kafka::logs).hasCauseInstanceOf(InterruptedException.class);
        assertThat(Thread.interrupted()).isTrue();
        assertThat(kafka.leader("orders")).isEqualTo(1);
    }

    @Test
    void anInterruptedThreadStillCloses(Cluster kafka) {
        Thread.currentThread().interrupt();
        kafka.close();
        assertThat(Thread.interrupted()).isTrue();
        assertThat(kafka.dataDir()).doesNotExist();
        assertThatThrownBy(kafka::logs).hasMessageContaining("the cluster is closed");
    }

    @Test
    void anInterruptedStartLeavesNoProcess() {
        Thread.currentThread().interrupt();
        assertThatThrownBy(Cluster.builder().topic("interrupted")::start).hasMessageContaining("interrupted");
        assertThat(Thread.interrupted()).isTrue();
        assertThat(ProcessHandle.current().children())
                .noneMatch(child -> child.info().commandLine().orElse("").contains("--topic=interrupted"));
    }

    @Test
    void eachThreadReceivesItsOwnResponse(Cluster kafka) {
        var threads = Executors.newFixedThreadPool(8);
        List<CompletableFuture<Void>> calls = IntStream.range(100, 300).mapToObj(node -> CompletableFuture.runAsync(
                () -> assertThatThrownBy(() -> kafka.kill(node)).hasMessageContaining(String.valueOf(node)), threads)).toList();
        threads.shutdown();
        calls.forEach(CompletableFuture::join);
    }
}
