package org.apache.zookeeper.metrics;

import java.io.IOException;
import java.util.HashMap;
import java.util.Map;
import zkd.Zkd;

/** Replaces the helper with which tests read the Java server's metrics: it reads zkd's `mntr`. */
public final class MetricsUtils {
    public static Map<String, Object> currentServerMetrics() throws IOException {
        Map<String, Object> metrics = new HashMap<>();
        for (String line : Zkd.newest.ask("mntr").split("\n")) {
            String[] parts = line.split("\t", 2);
            Object value = parts[1].matches("-?\\d+") ? (Object) Long.valueOf(parts[1]) : parts[1];
            metrics.put(parts[0].replaceFirst("^zk_", ""), value);
        }
        return metrics;
    }
}
