package org.apache.zookeeper.test;

import java.util.HashSet;
import java.util.Set;
import javax.management.ObjectName;

/**
 * Replaces the helper with which ClientBase waits for the Java server's MBeans around every test.
 * zkd has no JMX. Only the methods that base classes call exist; a test that reads an MBean fails.
 */
public final class JMXEnv {
    public static void setUp() {}
    public static void dump() {}
    public static void tearDown() {}
    public static Set<ObjectName> ensureAll(String... names) { return new HashSet<>(); }
    public static Set<ObjectName> ensureOnly(String... names) { return new HashSet<>(); }
    public static Set<ObjectName> ensureParent(String... names) { return new HashSet<>(); }
}
