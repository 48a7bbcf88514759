package zkd;

import java.util.Collections;
import java.util.Map;
import java.util.Set;
import java.util.jar.JarEntry;
import java.util.jar.JarFile;
import javassist.CannotCompileException;
import javassist.ClassPool;
import javassist.CtClass;
import javassist.expr.ExprEditor;
import javassist.expr.FieldAccess;

/**
 * Writes copies of Apache ZooKeeper's classes that start and query zkd instead of the Java server.
 * Arguments: the jar with the tests, the directory for the copies, and "zkd" or "apache".
 * The control on Apache ZooKeeper gets only the shorter keys.
 */
public final class Rewriter extends ExprEditor {
    private static final String PEER = "org.apache.zookeeper.server.quorum.QuorumPeer";
    /** The fields of QuorumPeer that tests compare with null to learn a member's role. */
    private static final Set<String> ROLES = Set.of("leader", "follower", "observer");
    /** The methods of a started QuorumPeer, each with the expression of Member that answers it. */
    private static final Map<String, String> QUESTIONS = Map.of(
            "getPeerState", "state()",
            "getLastLoggedZxid", "zxid()",
            "getClientPort", "clientPort()",
            "getQuorumVerifier", "membership()",
            "getQuorumAddress", "line().addr",
            "getElectionAddress", "line().electionAddr");

    public static void main(String[] arguments) throws Exception {
        ClassPool pool = ClassPool.getDefault();
        if (arguments[2].equals("zkd")) {
            rewriteTests(pool, arguments[0], arguments[1]);
            rewriteServer(pool, arguments[1]);
        }
        shortenKeys(pool, arguments[1]);
    }

    /** QuorumSSLTest generates two RSA keys for each test, which can take minutes with 4,096 bits. */
    private static void shortenKeys(ClassPool pool, String target) throws Exception {
        CtClass test = pool.get("org.apache.zookeeper.server.quorum.QuorumSSLTest");
        test.defrost();
        test.getDeclaredMethod("createKeyPair").setBody("""
                {
                    java.security.KeyPairGenerator keys = java.security.KeyPairGenerator.getInstance("RSA");
                    keys.initialize(2048);
                    return keys.generateKeyPair();
                }""");
        test.writeFile(target);
    }

    private static void rewriteServer(ClassPool pool, String target) throws Exception {
        CtClass factory = pool.get("org.apache.zookeeper.server.ServerCnxnFactory");
        factory.getDeclaredMethod("createFactory", new CtClass[0]).setBody("return new zkd.ZkdCnxnFactory();");
        factory.writeFile(target);

        CtClass main = pool.get(PEER + "Main");
        main.getDeclaredMethod("initializeAndRun")
                .setBody("{ quorumPeer = new " + PEER + "(); quorumPeer.setConfigFileName($1[0]);"
                        + " zkd.Member.run(quorumPeer, $1[0]); }");
        main.writeFile(target);

        CtClass peer = pool.get(PEER);
        peer.getDeclaredMethod("start").setBody("zkd.Member.start($0);");
        peer.getDeclaredMethod("shutdown").setBody("zkd.Member.stop($0);");
        for (Map.Entry<String, String> question : QUESTIONS.entrySet()) {
            peer.getDeclaredMethod(question.getKey()).insertBefore(
                    "if (zkd.Member.of($0) != null) return zkd.Member.of($0)." + question.getValue() + ";");
        }
        peer.writeFile(target);
    }

    private static void rewriteTests(ClassPool pool, String jar, String target) throws Exception {
        try (JarFile tests = new JarFile(jar)) {
            for (JarEntry entry : Collections.list(tests.entries())) {
                if (entry.getName().endsWith(".class")) {
                    CtClass test = pool.get(entry.getName().replace(".class", "").replace('/', '.'));
                    test.instrument(new Rewriter());
                    if (test.isModified()) {
                        test.writeFile(target);
                    }
                }
            }
        }
    }

    /** Turns a read of `peer.leader`, for example, into a question to zkd. */
    @Override
    public void edit(FieldAccess access) throws CannotCompileException {
        if (access.isReader() && access.getClassName().equals(PEER) && ROLES.contains(access.getFieldName())) {
            access.replace("$_ = ($r) zkd.Member.role($0, $type);");
        }
    }
}
