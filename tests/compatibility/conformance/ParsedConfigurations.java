import java.io.File;
import java.io.PrintStream;
import java.lang.reflect.AccessibleObject;
import java.lang.reflect.Field;
import java.lang.reflect.InvocationTargetException;
import java.lang.reflect.Method;
import java.net.InetSocketAddress;
import java.net.URL;
import java.net.URLClassLoader;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.ArrayList;
import java.util.List;
import java.util.Properties;

/**
 * What Apache ZooKeeper makes of configurations: see configurations.py.
 *
 * <p>Arguments: the file for the results, a file with one "Class#member" a line, and the
 * configurations. A member is a method or a field, of the parsed QuorumPeerConfig or static. Results
 * are lines of fields parted by tabs: "file PATH", then "refused WHY" or a "value MEMBER TEXT" each.
 *
 * <p>Many values are read once, when a class is loaded. So each configuration gets the system
 * properties and the classes of a process of its own.
 */
public class ParsedConfigurations {
    private static final String SERVER = "org.apache.zookeeper.server.";
    private static final String CONFIG = "quorum.QuorumPeerConfig";

    public static void main(String[] arguments) throws Exception {
        List<String> members = Files.readAllLines(Path.of(arguments[1]));
        Properties properties = (Properties) System.getProperties().clone();
        ClassLoader libraries = new URLClassLoader(jars(false), ClassLoader.getPlatformClassLoader());
        try (PrintStream out = new PrintStream(arguments[0], "UTF-8")) {
            for (int i = 2; i < arguments.length; i++) {
                System.setProperties((Properties) properties.clone());
                out.println("file\t" + arguments[i]);
                try (URLClassLoader loader = new URLClassLoader(jars(true), libraries)) {
                    Thread.currentThread().setContextClassLoader(loader);
                    examine(loader, arguments[i], members, out);
                }
            }
        }
        System.exit(0); // some classes start threads
    }

    /** Those of Apache ZooKeeper, or all others: these need to be loaded only once. */
    private static URL[] jars(boolean own) throws Exception {
        List<URL> jars = new ArrayList<>();
        for (String jar : System.getProperty("java.class.path").split(File.pathSeparator)) {
            if (own == new File(jar).getName().contains("zookeeper")) {
                jars.add(new File(jar).toURI().toURL());
            }
        }
        return jars.toArray(new URL[0]);
    }

    private static void examine(ClassLoader loader, String path, List<String> members, PrintStream out) {
        List<String> values = new ArrayList<>();
        try {
            Class<?> type = loader.loadClass(SERVER + CONFIG);
            Object config = type.getDeclaredConstructor().newInstance();
            call(type.getMethod("parse", String.class), config, path);
            for (String member : members) {
                String[] names = member.split("#");
                Class<?> owner = Class.forName(SERVER + names[0], true, loader);
                try {
                    Object value = value(owner, names[1], names[0].equals(CONFIG) ? config : null);
                    values.add("value\t" + member + "\t" + text(value));
                } catch (NoSuchMethodException absent) {
                    continue; // in this release
                }
            }
        } catch (Throwable refusal) {
            out.println("refused\t" + reasons(refusal));
            return;
        }
        values.forEach(out::println);
    }

    private static Object value(Class<?> type, String name, Object instance) throws Throwable {
        try {
            Field field = type.getDeclaredField(name);
            open(field);
            return field.get(instance);
        } catch (NoSuchFieldException method) {
            return call(type.getDeclaredMethod(name), instance);
        }
    }

    private static Object call(Method method, Object instance, Object... arguments) throws Throwable {
        open(method);
        try {
            return method.invoke(instance, arguments);
        } catch (InvocationTargetException thrown) {
            throw thrown.getCause();
        }
    }

    private static void open(AccessibleObject member) {
        member.setAccessible(true);
    }

    private static String reasons(Throwable refusal) {
        List<String> reasons = new ArrayList<>();
        for (Throwable one = refusal; one != null; one = one.getCause()) {
            reasons.add(line(String.valueOf(one.getMessage())));
        }
        return refusal.getClass().getSimpleName() + ": " + String.join(": ", reasons);
    }

    private static String text(Object value) {
        if (value instanceof InetSocketAddress) {
            InetSocketAddress address = (InetSocketAddress) value;
            return address.getAddress().getHostAddress() + " " + address.getPort();
        }
        return line(String.valueOf(value));
    }

    private static String line(String text) {
        return text.replace("\\", "\\\\").replace("\r", "\\r").replace("\n", "\\n").replace("\t", "\\t");
    }
}
