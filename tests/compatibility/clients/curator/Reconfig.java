// Changes the members of an ensemble by Curator, which follows its members by a watch.
//
//   java -cp JARS Reconfig HOST:PORT,... server.1=LINE server.2=LINE ...
//
// The members get these lines, which name their client ports: Curator follows no others. Then the
// last one leaves and comes back. Prints "ok"; what fails is named on standard error and makes the
// exit status 1. The client logs in as super:test.

import java.nio.charset.StandardCharsets;
import java.util.Arrays;
import java.util.Collections;
import java.util.List;
import java.util.concurrent.TimeUnit;
import java.util.function.BooleanSupplier;
import org.apache.curator.ensemble.fixed.FixedEnsembleProvider;
import org.apache.curator.framework.CuratorFramework;
import org.apache.curator.framework.CuratorFrameworkFactory;
import org.apache.curator.retry.RetryNTimes;

public class Reconfig {
    static final int WITHIN_S = 30;

    static void until(String what, BooleanSupplier holds) throws Exception {
        long end = System.nanoTime() + TimeUnit.SECONDS.toNanos(WITHIN_S);
        while (!holds.getAsBoolean()) {
            if (System.nanoTime() > end) throw new AssertionError(what);
            Thread.sleep(20);
        }
    }

    public static void main(String[] args) throws Exception {
        List<String> lines = Arrays.asList(args).subList(1, args.length);
        String line = lines.get(lines.size() - 1);
        String member = line.substring(0, line.indexOf('='));
        String address = line.substring(line.lastIndexOf(';') + 1);
        FixedEnsembleProvider servers = new FixedEnsembleProvider(args[0]);
        try (CuratorFramework client = CuratorFrameworkFactory.builder()
                .ensembleProvider(servers)
                .retryPolicy(new RetryNTimes(50, 100))
                .authorization("digest", "super:test".getBytes(StandardCharsets.UTF_8))
                .build()) {
            client.start();
            String number = member.substring("server.".length());
            client.reconfig().joining(lines).fromConfig(-1).forEnsemble();
            byte[] left = client.reconfig().leaving(number).fromConfig(-1).forEnsemble();
            check(left, member, false);
            until("the client still knows " + address,
                    () -> !servers.getConnectionString().contains(address));
            check(client.getConfig().forEnsemble(), member, false);

            byte[] back = client.reconfig().joining(Collections.singletonList(line)).fromConfig(-1)
                    .forEnsemble();
            check(back, member, true);
            until("the client does not know " + address,
                    () -> servers.getConnectionString().contains(address));
        }
        System.out.println("ok");
    }

    static void check(byte[] config, String member, boolean there) {
        String text = new String(config, StandardCharsets.UTF_8);
        if (text.contains(member + "=") != there) throw new AssertionError(member + " in\n" + text);
    }
}
