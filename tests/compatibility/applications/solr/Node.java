import org.apache.solr.embedded.JettyConfig;
import org.apache.solr.embedded.JettySolrRunner;

/** One Solr node in Jetty, which listens on 127.0.0.1. The arguments are its home and its port. */
public class Node {
    public static void main(String[] arguments) throws Exception {
        int port = Integer.parseInt(arguments[1]);
        JettyConfig jetty = JettyConfig.builder().setContext("/solr").setPort(port).build();
        new JettySolrRunner(arguments[0], jetty).start();
    }
}
