import java.nio.file.Files;
import java.nio.file.Path;
import java.util.List;
import java.util.Map;
import org.opensearch.common.settings.Settings;
import org.opensearch.env.Environment;
import org.opensearch.node.InternalSettingsPreparer;
import org.opensearch.node.Node;
import org.opensearch.transport.Netty4Plugin;

/** A single OpenSearch node on 127.0.0.1. Arguments: a data directory and a port. */
public class SearchNode extends Node {
    SearchNode(Environment environment) {
        super(environment, List.of(Netty4Plugin.class), true);
    }

    public static void main(String[] arguments) throws Exception {
        Path home = Files.createDirectories(Path.of(arguments[0])).toRealPath();
        Settings settings = Settings.builder()
            .put("path.home", home.toString())
            .put("discovery.type", "single-node")
            .put("network.host", "127.0.0.1")
            .put("http.port", arguments[1])
            .put("http.type", "netty4")
            .put("transport.port", 0)
            .put("transport.type", "netty4")
            // Otherwise a nearly full disk makes the indices read-only.
            .put("cluster.routing.allocation.disk.threshold_enabled", false)
            // Otherwise uncollected garbage trips the circuit breaker and requests fail.
            .put("indices.breaker.total.use_real_memory", false)
            .build();
        new SearchNode(
            InternalSettingsPreparer.prepareEnvironment(settings, Map.of(), null, () -> "quokka")
        ).start();
        Thread.currentThread().join();
    }
}
