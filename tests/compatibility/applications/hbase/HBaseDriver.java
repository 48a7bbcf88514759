import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.Arrays;
import java.util.HashMap;
import java.util.Map;
import java.util.TreeSet;
import org.apache.hadoop.conf.Configuration;
import org.apache.hadoop.hbase.HBaseConfiguration;
import org.apache.hadoop.hbase.HRegionLocation;
import org.apache.hadoop.hbase.TableName;
import org.apache.hadoop.hbase.client.Admin;
import org.apache.hadoop.hbase.client.ColumnFamilyDescriptorBuilder;
import org.apache.hadoop.hbase.client.Connection;
import org.apache.hadoop.hbase.client.ConnectionFactory;
import org.apache.hadoop.hbase.client.Get;
import org.apache.hadoop.hbase.client.Put;
import org.apache.hadoop.hbase.client.RegionLocator;
import org.apache.hadoop.hbase.client.Result;
import org.apache.hadoop.hbase.client.ResultScanner;
import org.apache.hadoop.hbase.client.Table;
import org.apache.hadoop.hbase.client.TableDescriptorBuilder;
import org.apache.hadoop.hbase.util.Bytes;
import org.apache.hadoop.hbase.zookeeper.ZKDump;
import org.apache.hadoop.hbase.zookeeper.ZKWatcher;

/** A client of HBase that creates tables, puts rows, and reads the acknowledged rows back. */
public final class HBaseDriver implements Commands {
    private static final byte[] FAMILY = Bytes.toBytes("f");

    private final Configuration settings = HBaseConfiguration.create();
    private final Map<TableName, Load> loads = new HashMap<>();
    private Connection connection;

    public static void main(String[] arguments) throws IOException {
        Commands.serve(new HBaseDriver());
    }

    @Override
    public Object answer(String[] words) throws Exception {
        switch (words[0]) {
            case "connect":
                connection = ConnectionFactory.createConnection(settings);
                return "";
            case "master":
                return master();
            case "create":
                create(TableName.valueOf(words[1]), Integer.parseInt(words[2]));
                return "";
            case "load":
                load(TableName.valueOf(words[1]));
                return "";
            case "advance":
                for (Load load : loads.values()) {
                    load.advance(Integer.parseInt(words[1]));
                }
                return "";
            case "servers":
                return servers(TableName.valueOf(words[1]));
            case "reach":
                return reach();
            case "dump":
                try (ZKWatcher watcher = new ZKWatcher(settings, "dump", null)) {
                    return Files.writeString(Path.of(words[1]), ZKDump.dump(watcher));
                }
            case "verify":
                return verify();
            default:
                throw new IllegalArgumentException(words[0]);
        }
    }

    /** The name of the active master, once it is initialized. */
    private String master() throws IOException {
        try (Admin admin = connection.getAdmin()) {
            admin.listTableDescriptors();
            return admin.getMaster().toString();
        }
    }

    /** Uses a new connection, which asks ZooKeeper for the master and for hbase:meta. */
    private void create(TableName name, int regions) throws IOException {
        byte[][] splits = new byte[regions - 1][];
        Arrays.setAll(splits, i -> new byte[] {(byte) ((i + 1) * 256 / regions)});
        try (Connection fresh = ConnectionFactory.createConnection(settings);
             Admin admin = fresh.getAdmin()) {
            admin.createTable(
                TableDescriptorBuilder.newBuilder(name)
                    .setColumnFamily(ColumnFamilyDescriptorBuilder.of(FAMILY)).build(),
                splits);
        }
    }

    /** Consecutive numbers are spread over all regions. */
    private static byte[] row(int number) {
        return Bytes.toBytes(Integer.reverse(number));
    }

    private static String value(TableName name, int number) {
        return (name + " " + number + ";").repeat(10);
    }

    private void load(TableName name) throws IOException {
        Table table = connection.getTable(name);
        loads.put(name, new Load(number -> table.put(
            new Put(row(number)).addColumn(FAMILY, FAMILY, Bytes.toBytes(value(name, number))))));
    }

    /** The names of the region servers that have a region of this table. */
    private String servers(TableName name) throws IOException {
        TreeSet<String> servers = new TreeSet<>();
        try (RegionLocator locator = connection.getRegionLocator(name)) {
            for (HRegionLocation region : locator.getAllRegionLocations()) {
                servers.add(region.getServerName().toString());
            }
        }
        return String.join(" ", servers);
    }

    /** Reads from every region of every table, and returns the number of tables. */
    private int reach() throws IOException {
        try (Admin admin = connection.getAdmin()) {
            TableName[] names = admin.listTableNames();
            for (TableName name : names) {
                try (Table table = connection.getTable(name)) {
                    for (byte[] start : table.getRegionLocator().getStartKeys()) {
                        table.get(new Get(Bytes.add(start, new byte[1])));
                    }
                }
            }
            return names.length;
        }
    }

    /** Ends the load, and returns the number of acknowledged rows, which all have their value. */
    private int verify() throws Exception {
        int rows = 0;
        for (TableName name : loads.keySet()) {
            Load load = loads.get(name);
            load.stop();
            Map<Integer, String> found = new HashMap<>();
            try (Table table = connection.getTable(name);
                 ResultScanner scanner = table.getScanner(FAMILY)) {
                for (Result result : scanner) {
                    int number = Integer.reverse(Bytes.toInt(result.getRow()));
                    found.put(number, Bytes.toString(result.value()));
                }
            }
            for (int number = 0; number < load.acknowledged(); number++, rows++) {
                if (!value(name, number).equals(found.get(number))) {
                    throw new AssertionError(
                        "the acknowledged row " + number + " of " + name + " is " + found.get(number));
                }
            }
        }
        return rows;
    }
}
