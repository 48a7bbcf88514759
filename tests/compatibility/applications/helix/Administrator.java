import java.io.IOException;
import java.util.List;
import java.util.StringJoiner;
import java.util.concurrent.CopyOnWriteArrayList;
import org.apache.helix.AccessOption;
import org.apache.helix.HelixAdmin;
import org.apache.helix.HelixManager;
import org.apache.helix.HelixManagerFactory;
import org.apache.helix.InstanceType;
import org.apache.helix.manager.zk.ZKHelixAdmin;
import org.apache.helix.model.ExternalView;
import org.apache.helix.model.InstanceConfig;
import org.apache.helix.model.LeaderStandbySMD;
import org.apache.helix.model.LiveInstance;
import org.apache.helix.zookeeper.datamodel.ZNRecord;

/** Administers a cluster, and writes to its property store all the time. Arguments: hosts, cluster. */
public class Administrator implements Commands {
    final String hosts, cluster;
    final List<Integer> acknowledged = new CopyOnWriteArrayList<>();
    final Thread writer = new Thread(this::write);
    volatile boolean stopping;
    HelixManager manager;
    HelixAdmin admin;

    Administrator(String hosts, String cluster) {
        this.hosts = hosts;
        this.cluster = cluster;
    }

    public static void main(String[] arguments) throws IOException {
        Commands.serve(new Administrator(arguments[0], arguments[1]));
    }

    @Override
    public Object answer(String[] words) throws Exception {
        switch (words[0]) {
            case "create" -> create();
            case "add-instance" -> admin.addInstance(cluster, new InstanceConfig(words[1]));
            case "add-resource" -> {
                admin.addResource(cluster, words[1], Integer.parseInt(words[2]), "LeaderStandby", "FULL_AUTO");
                admin.rebalance(cluster, words[1], 2);
            }
            case "load" -> writer.start();
            case "stop" -> {
                stopping = true;
                writer.join();
            }
            default -> {
                return look(words[0]);
            }
        }
        return "";
    }

    Object look(String what) {
        var data = manager.getHelixDataAccessor();
        return switch (what) {
            case "controller" -> {
                LiveInstance leader = data.getProperty(data.keyBuilder().controllerLeader());
                yield leader == null ? "" : leader.getInstanceName();
            }
            case "messages" -> data.getChildNames(data.keyBuilder().liveInstances()).stream()
                    .mapToInt(name -> data.getChildNames(data.keyBuilder().messages(name)).size()).sum();
            case "view" -> replicas(data.getChildValues(data.keyBuilder().externalViews(), true));
            case "resources" -> String.join(" ", admin.getResourcesInCluster(cluster));
            case "acknowledged" -> acknowledged.size();
            case "found" -> acknowledged.stream().filter(this::isStored).count();
            default -> throw new IllegalArgumentException(what);
        };
    }

    void create() throws Exception {
        admin = new ZKHelixAdmin.Builder().setZkAddress(hosts).build();
        if (!admin.addCluster(cluster)) throw new AssertionError("the cluster was not created");
        admin.addStateModelDef(cluster, "LeaderStandby", LeaderStandbySMD.build());
        manager = HelixManagerFactory.getZKHelixManager(cluster, "driver", InstanceType.ADMINISTRATOR, hosts);
        manager.connect();
    }

    static String replicas(List<ExternalView> views) {
        StringJoiner found = new StringJoiner(" ");
        for (ExternalView view : views) {
            for (String partition : view.getPartitionSet()) {
                view.getStateMap(partition)
                        .forEach((instance, state) -> found.add(partition + "/" + instance + "/" + state));
            }
        }
        return found.toString();
    }

    static ZNRecord content(int number) {
        ZNRecord record = new ZNRecord("property" + number);
        record.setSimpleField("content", (number + ";").repeat(20));
        return record;
    }

    boolean isStored(int number) {
        ZNRecord record = manager.getHelixPropertyStore().get("/load/" + number, null, AccessOption.PERSISTENT);
        return record != null && record.getSimpleFields().equals(content(number).getSimpleFields());
    }

    void write() {
        try {
            for (int number = 0; !stopping; number++, Thread.sleep(50)) {
                try {
                    var store = manager.getHelixPropertyStore();
                    if (store.set("/load/" + number, content(number), AccessOption.PERSISTENT)) {
                        acknowledged.add(number);
                    }
                } catch (RuntimeException error) {
                    error.printStackTrace();
                }
            }
        } catch (InterruptedException error) {
            throw new AssertionError(error);
        }
    }
}
