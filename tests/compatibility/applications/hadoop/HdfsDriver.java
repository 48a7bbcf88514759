import java.io.IOException;
import java.util.HashMap;
import java.util.HashSet;
import java.util.Map;
import java.util.Set;
import org.apache.hadoop.conf.Configuration;
import org.apache.hadoop.fs.FileStatus;
import org.apache.hadoop.fs.FileSystem;
import org.apache.hadoop.fs.Path;
import org.apache.hadoop.ha.HAServiceProtocol;
import org.apache.hadoop.ha.ZKFCProtocol;
import org.apache.hadoop.hdfs.HdfsConfiguration;
import org.apache.hadoop.hdfs.tools.NNHAServiceTarget;

/** A client of HDFS that makes directories, and watches and moves the active role. */
public final class HdfsDriver implements Commands {
    private static final Path PARENT = new Path("/load");
    private static final int TIMEOUT_MS = 120_000;

    private final FileSystem files;
    private final HAServiceProtocol[] nameNodes = new HAServiceProtocol[2];
    private final Map<String, ZKFCProtocol> controllers = new HashMap<>();
    private Load directories;
    private Load comparisons;
    private volatile boolean twoActives;

    /** The arguments are the name service and the ids of its two NameNodes. */
    public static void main(String[] arguments) throws IOException {
        Commands.serve(new HdfsDriver(arguments));
    }

    private HdfsDriver(String[] arguments) throws IOException {
        Configuration settings = new HdfsConfiguration();
        files = FileSystem.get(settings);
        settings = new HdfsConfiguration(settings);
        settings.setInt("ipc.client.connect.retry.interval", 10);
        for (int i = 0; i < nameNodes.length; i++) {
            String id = arguments[i + 1];
            NNHAServiceTarget target = new NNHAServiceTarget(settings, arguments[0], id);
            nameNodes[i] = target.getProxy(settings, TIMEOUT_MS);
            controllers.put(id, target.getZKFCProxy(settings, TIMEOUT_MS));
        }
    }

    @Override
    public Object answer(String[] words) throws Exception {
        switch (words[0]) {
            case "roles":
                return role(0) + " " + role(1);
            case "start":
                directories = new Load(this::makeDirectory);
                comparisons = new Load(number -> compareRoles());
                return "";
            case "advance":
                directories.advance(Integer.parseInt(words[1]));
                return "";
            case "activate":
                return activate(words[1]);
            case "verify":
                return verify();
            default:
                throw new IllegalArgumentException(words[0]);
        }
    }

    private void makeDirectory(int number) throws IOException {
        if (!files.mkdirs(new Path(PARENT, "d" + number))) {
            throw new IOException("mkdirs has returned false");
        }
    }

    /** Does what `hdfs haadmin -failover` does, which fails while a controller reconnects. */
    private boolean activate(String nameNode) {
        try {
            controllers.get(nameNode).gracefulFailover();
            return true;
        } catch (IOException error) {
            System.err.println("no failover to " + nameNode + ": " + error);
            return false;
        }
    }

    private String role(int nameNode) {
        try {
            return nameNodes[nameNode].getServiceStatus().getState().toString();
        } catch (IOException error) {
            return "down";
        }
    }

    /** The first NameNode is asked twice, because the role may move between two questions. */
    private void compareRoles() {
        if (role(0).equals("active") && role(1).equals("active") && role(0).equals("active")) {
            twoActives = true;
        }
    }

    /** Ends the load, and returns the number of acknowledged directories, which all exist. */
    private int verify() throws Exception {
        directories.stop();
        comparisons.stop();
        if (twoActives || comparisons.acknowledged() == 0) {
            throw new AssertionError("both NameNodes were active, or their roles were never read");
        }
        Set<String> found = new HashSet<>();
        for (FileStatus status : files.listStatus(PARENT)) {
            found.add(status.getPath().getName());
        }
        for (int number = 0; number < directories.acknowledged(); number++) {
            if (!found.contains("d" + number)) {
                throw new AssertionError("the acknowledged directory d" + number + " is lost");
            }
        }
        return directories.acknowledged();
    }
}
