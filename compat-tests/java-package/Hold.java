import java.util.Collections;
import java.util.concurrent.Callable;
import java.util.concurrent.Executors;
import ottla.Cluster;

/**
 * Starts clusters concurrently, prints a line, and exits at the end of its input. It closes them only if it reads a line.
 * If that is "restart", it first restarts a node and starts one more cluster.
 */
public class Hold {
    public static void main(String[] args) throws Exception {
        int clusters = Integer.parseInt(args[0]);
        Callable<Cluster> start = Cluster.builder().nodes(Integer.parseInt(args[1]))::start;
        var threads = Executors.newFixedThreadPool(clusters);
        var started = threads.invokeAll(Collections.nCopies(clusters, start));
        threads.shutdown();
        for (var cluster : started) {
            cluster.get();
        }
        System.out.println("ready");
        String line = IO.readln();
        if ("restart".equals(line)) {
            started.getFirst().get().kill(1);
            started.getFirst().get().start(1);
            start.call().close();
            System.out.println("restarted");
        }
        if (line != null) {
            for (var cluster : started) {
                cluster.get().close();
            }
        }
    }
}
