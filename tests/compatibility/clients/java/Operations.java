// Uses every operation of Apache ZooKeeper's Java client, and prints each result.
//
//   java -cp JARS clients.Operations HOST:PORT,... ROOT MINOR_VERSION OBSERVER_LINE
//
// This class has the operations of release 3.4. tests/compatibility/clients/transcripts.py runs the program.

package clients;

import static clients.Session.ask;
import static clients.Session.attempt;
import static clients.Session.bytes;
import static clients.Session.say;
import static clients.Session.show;
import static clients.Session.sorted;

import java.util.ArrayList;
import java.util.Arrays;
import java.util.List;
import org.apache.zookeeper.CreateMode;
import org.apache.zookeeper.Op;
import org.apache.zookeeper.ZooDefs.Ids;
import org.apache.zookeeper.ZooDefs.Perms;
import org.apache.zookeeper.data.ACL;
import org.apache.zookeeper.data.Id;
import org.apache.zookeeper.data.Stat;

public class Operations {
    static Session client;
    static Session other;

    public static void main(String[] arguments) throws Exception {
        Session.hosts = arguments[0];
        Session.root = arguments[1];
        int minor = Integer.parseInt(arguments[2]);
        System.setProperty("zookeeper.sasl.client", "false");
        client = Session.open();
        other = Session.open();
        say("create the chroot", () -> client.make("/"));
        say("session timeout", client::getSessionTimeout);
        znodes();
        watches();
        multi();
        acls();
        sasl();
        reattachment();
        if (minor >= 6) {
            Since36.run(client, other);
        }
        if (minor >= 8) {
            Since38.run(client);
        }
        if (minor >= 9) {
            Since39.run(client);
        }
        across("restart", minor);
        across("election", minor);
        ask("turn");
        if (minor >= 6) {
            Since36.reconfig(arguments[3]);
        }
        client.close();
        other.close();
    }

    static void znodes() throws Exception {
        say("create", () -> client.make("/n"));
        say("create again", () -> client.make("/n"));
        say("create without parent", () -> client.make("/none/n"));
        say("ephemeral", () -> client.make("/n/e", CreateMode.EPHEMERAL));
        say("child of an ephemeral", () -> client.make("/n/e/c"));
        say("sequential", () -> client.make("/n/s-", CreateMode.PERSISTENT_SEQUENTIAL));
        say("both", () -> client.make("/n/", CreateMode.EPHEMERAL_SEQUENTIAL));
        say("unicode", () -> client.make("/n/\u5b57\u00e9"));
        say("owner", () -> client.exists("/n/e", false).getEphemeralOwner() == client.getSessionId());
        say("exists", () -> client.exists("/n", false));
        say("exists not", () -> client.exists("/none", false));
        Stat stat = new Stat();
        say("getData", () -> List.of(client.getData("/n", false, stat), stat));
        say("getData of nothing", () -> client.getData("/none", false, null));
        say("setData", () -> client.setData("/n", bytes("changed"), 0));
        say("setData with an old version", () -> client.setData("/n", bytes("late"), 0));
        say("setData null", () -> client.setData("/n", null, -1));
        say("getData null", () -> client.getData("/n", false, null));
        say("setData large", () -> client.setData("/n", new byte[1_000_000], -1));
        say("getData large", () -> client.getData("/n", false, null).length);
        say("getChildren", () -> sorted(client.getChildren("/n", false)));
        say("getChildren2", () -> List.of(sorted(client.getChildren("/n", false, stat)), stat));
        attempt("delete a parent", () -> client.delete("/n", -1));
        attempt("delete with a wrong version", () -> client.delete("/n/e", 7));
        attempt("delete", () -> client.delete("/n/e", 0));
        attempt("delete again", () -> client.delete("/n/e", -1));

        List<String> answers = new ArrayList<>();
        client.create("/a", bytes("1"), Ids.OPEN_ACL_UNSAFE, CreateMode.PERSISTENT,
                (rc, path, context, name) -> answers.add(rc + " " + name), null);
        client.getData("/a", false,
                (rc, path, context, data, found) -> answers.add(rc + " " + show(data)), null);
        client.sync("/a", (rc, path, context) -> answers.add(rc + " " + path), null);
        client.delete("/a", 0, (rc, path, context) -> answers.add(rc + " " + path), null);
        client.exists("/a", false, (rc, path, context, found) -> answers.add(rc + " " + path), null);
        client.catchUp();
        say("asynchronous calls and sync", () -> answers);
    }

    static void watches() throws Exception {
        client.exists("/w", true);
        other.make("/w");
        say("watch for a creation", client::events);
        client.getData("/w", true, null);
        other.setData("/w", null, -1);
        other.setData("/w", null, -1);
        say("a data watch fires once", client::events);
        client.getChildren("/w", true);
        other.make("/w/c");
        say("child watch", client::events);
        client.getChildren("/w", true);
        client.getData("/w/c", true, null);
        client.getChildren("/w/c", true);
        other.delete("/w/c", -1);
        say("watches at a deletion", client::events);
    }

    static void multi() throws Exception {
        client.exists("/m", true);
        say("multi", () -> client.multi(List.of(
                Op.create("/m", null, Ids.OPEN_ACL_UNSAFE, CreateMode.PERSISTENT),
                Op.create("/m/s-", null, Ids.OPEN_ACL_UNSAFE, CreateMode.EPHEMERAL_SEQUENTIAL),
                Op.setData("/m", bytes("x"), 0),
                Op.check("/m", 1),
                Op.delete("/m/s-0000000000", 0))));
        say("events of the multi", client::events);
        say("failed multi", () -> client.multi(List.of(
                Op.setData("/m", bytes("y"), -1), Op.check("/m", 9), Op.delete("/m", -1))));
        say("after the failed multi", () -> client.getData("/m", false, null));
        say("transaction", () -> client.transaction().check("/m", 1).delete("/m", 1).commit());
    }

    static void acls() throws Exception {
        say("create for nobody", () ->
                client.create("/p", null, Ids.CREATOR_ALL_ACL, CreateMode.PERSISTENT));
        client.addAuthInfo("digest", bytes("ann:one"));
        say("create for ann", () ->
                client.create("/p", bytes("secret"), Ids.CREATOR_ALL_ACL, CreateMode.PERSISTENT));
        Stat stat = new Stat();
        say("getACL", () -> List.of(client.getACL("/p", stat), stat));
        other.catchUp();
        say("a stranger reads", () -> other.getData("/p", false, null));
        say("a stranger asks for the ACL", () -> other.getACL("/p", stat));
        List<ACL> shared = new ArrayList<>(Ids.CREATOR_ALL_ACL);
        shared.add(new ACL(Perms.READ, new Id("ip", "127.0.0.0/8")));
        say("setACL with a wrong version", () -> client.setACL("/p", shared, 3));
        say("setACL", () -> client.setACL("/p", shared, 0));
        say("setACL with an unknown scheme", () ->
                client.setACL("/p", Arrays.asList(new ACL(Perms.ALL, new Id("none", "x"))), -1));
        other.catchUp();
        say("a reader reads", () -> other.getData("/p", false, null));
        say("a reader asks for the ACL", () -> other.getACL("/p", stat));
        say("a reader writes", () -> other.setData("/p", null, -1));
        Session refused = Session.open();
        refused.addAuthInfo("none", bytes("x"));
        say("login with an unknown scheme", refused::nextState);
        refused.close();
    }

    static void sasl() throws Exception {
        System.setProperty("zookeeper.sasl.client", "true");
        Session sam = Session.open();
        say("SASL login", sam::nextState);
        say("create for sam", () ->
                sam.create("/sam", null, Ids.CREATOR_ALL_ACL, CreateMode.PERSISTENT));
        say("ACL of sam", () -> sam.getACL("/sam", new Stat()));
        sam.close();
        System.setProperty("zookeeper.sasl.client", "false");
        client.catchUp();
        say("ann reads sam's znode", () -> client.getData("/sam", false, null));
    }

    static void reattachment() throws Exception {
        Session first = Session.open();
        long id = first.getSessionId();
        byte[] password = first.getSessionPasswd();
        first.make("/mine", CreateMode.EPHEMERAL);
        first.abandon();
        say("attach with a wrong password",
                new Session(id, new byte[16], new Session.Recorder())::nextState);
        Session second = new Session(id, password, new Session.Recorder());
        say("attach", second::nextState);
        second.catchUp();
        say("owner after it", () -> second.exists("/mine", false).getEphemeralOwner() == id);
        client.catchUp();
        client.exists("/mine", true);
        second.close();
        say("end of the session", client::events);
        say("attach after the end", new Session(id, password, new Session.Recorder())::nextState);
    }

    /** The session, its login, its ephemeral znode and its watches outlive a fault. */
    static void across(String fault, int minor) throws Exception {
        String path = client.make("/" + fault);
        for (String name : List.of("/changed", "/deleted", "/unchanged")) {
            client.make(path + name, CreateMode.EPHEMERAL);
            client.getData(path + name, true, null);
        }
        client.exists(path + "/created", true);
        client.getChildren(path, true);
        client.make(path + "-tree");
        if (minor >= 6) {
            Since36.watchTree(client, path + "-tree");
        }
        ask(fault);
        other.catchUp();
        other.setData(path + "/changed", null, -1);
        other.delete(path + "/deleted", -1);
        other.make(path + "/created");
        say("watches across the " + fault, () -> sorted(client.events()));
        say("login across the " + fault, () -> client.setData("/p", null, -1));
        other.setData(path + "/unchanged", null, -1);
        other.make(path + "-tree/late");
        say("later events", client::events);
    }
}
