import java.io.IOException;
import java.time.Duration;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.HashSet;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.concurrent.Callable;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.Executors;
import java.util.concurrent.Future;
import java.util.concurrent.ScheduledExecutorService;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.atomic.AtomicLong;
import org.apache.kafka.clients.admin.Admin;
import org.apache.kafka.clients.admin.NewTopic;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.errors.ControllerMovedException;
import org.apache.kafka.common.errors.TopicExistsException;
import org.apache.kafka.common.quota.ClientQuotaAlteration;
import org.apache.kafka.common.quota.ClientQuotaEntity;
import org.apache.kafka.common.quota.ClientQuotaFilter;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;

/** A client of Kafka that remembers what was acknowledged. It ends at the first write that fails. */
public class Load implements Commands {
    record Position(TopicPartition partition, long offset) {}

    static final int PATIENCE_MS = 900_000;
    /** Between batches of writes. A batch costs a broker time in proportion to all its partitions. */
    static final int PAUSE_MS = 500;
    static final String RATE = "producer_byte_rate";

    final String brokers;
    final Admin admin;
    final KafkaProducer<String, String> producer;
    final AtomicLong numbers = new AtomicLong();
    final ScheduledExecutorService recordWriter = Executors.newSingleThreadScheduledExecutor();
    final ScheduledExecutorService quotaWriter = Executors.newSingleThreadScheduledExecutor();

    // What Kafka has acknowledged.
    final Map<String, Integer> topics = new ConcurrentHashMap<>();
    final Map<Position, String> records = new ConcurrentHashMap<>();
    final Map<ClientQuotaEntity, Double> quotas = new ConcurrentHashMap<>();

    Load(String brokers) {
        this.brokers = brokers;
        admin = Admin.create(settings(Map.of("default.api.timeout.ms", PATIENCE_MS)));
        Map<String, Object> durable = Map.of(
            "acks", "all", "delivery.timeout.ms", 2 * PATIENCE_MS, "max.block.ms", PATIENCE_MS,
            "batch.size", 4096, "linger.ms", 10);
        producer = new KafkaProducer<>(settings(durable), new StringSerializer(), new StringSerializer());
    }

    Map<String, Object> settings(Map<String, Object> own) {
        Map<String, Object> all = new HashMap<>(own);
        all.putAll(Map.of(
            "bootstrap.servers", brokers, "request.timeout.ms", PATIENCE_MS,
            "retry.backoff.max.ms", 250, "enable.metrics.push", false));
        return all;
    }

    public static void main(String[] arguments) throws IOException {
        Commands.serve(new Load(arguments[0]));
    }

    static void exit(Throwable error) {
        error.printStackTrace();
        Runtime.getRuntime().halt(1);
    }

    @Override
    public Object answer(String[] words) throws Exception {
        switch (words[0]) {
            case "brokers" -> {
                return admin.describeCluster().nodes().get().size();
            }
            case "create" -> create(words[1], Integer.parseInt(words[2]), Integer.parseInt(words[3]), Short.parseShort(words[4]));
            case "delete" -> {
                admin.deleteTopics(List.of(words[1])).all().get();
                topics.remove(words[1]);
                records.keySet().removeIf(position -> position.partition.topic().equals(words[1]));
            }
            case "write" -> write(topics.keySet());
            case "start-records" -> repeat(recordWriter, () -> send(words[1], 20));
            case "start-quotas" -> repeat(quotaWriter, this::setQuota);
            case "stop-quotas" -> stop(quotaWriter);
            case "verify" -> {
                stop(recordWriter);
                stop(quotaWriter);
                producer.flush();
                return verifyTopics() + " " + verifyRecords() + " " + verifyQuotas();
            }
            default -> throw new IllegalArgumentException("unknown command " + words[0]);
        }
        return "";
    }

    static void repeat(ScheduledExecutorService writer, Callable<?> work) {
        writer.scheduleWithFixedDelay(() -> {
            try {
                work.call();
            } catch (Throwable error) {
                exit(error);
            }
        }, 0, PAUSE_MS, TimeUnit.MILLISECONDS);
    }

    static void stop(ScheduledExecutorService writer) throws InterruptedException {
        writer.shutdown();
        check(writer.awaitTermination(PATIENCE_MS, TimeUnit.MILLISECONDS), "a write has no answer");
    }

    /** Creates the topics PREFIX-0, PREFIX-1 and so on, and writes to each of their partitions. */
    void create(String prefix, int count, int partitions, short replicas) throws Exception {
        List<NewTopic> wanted = new ArrayList<>();
        Map<String, String> oneMayFail = Map.of("min.insync.replicas", "" + (replicas - 1));
        for (int i = 0; i < count; i++) {
            wanted.add(new NewTopic(prefix + "-" + i, partitions, replicas).configs(oneMayFail));
        }
        var answers = admin.createTopics(wanted).values();
        for (var answer : answers.entrySet()) {
            try {
                answer.getValue().get();
            } catch (ExecutionException error) {
                // A request is repeated if its connection is lost. No name is used twice.
                if (!(error.getCause() instanceof TopicExistsException)) {
                    throw error;
                }
            }
            topics.put(answer.getKey(), partitions);
        }
        write(answers.keySet());
    }

    /** Writes a record to each partition. One topic goes first, so that few writes are retried. */
    void write(Set<String> names) throws Exception {
        List<String> all = List.copyOf(names);
        for (List<String> part : List.of(all.subList(0, 1), all.subList(1, all.size()))) {
            List<Future<?>> answers = new ArrayList<>();
            part.forEach(topic -> answers.addAll(send(topic, 1)));
            for (Future<?> answer : answers) {
                answer.get();
            }
        }
    }

    List<Future<?>> send(String topic, int perPartition) {
        List<Future<?>> answers = new ArrayList<>();
        int partitions = topics.get(topic);
        for (int i = 0; i < partitions * perPartition; i++) {
            TopicPartition partition = new TopicPartition(topic, i % partitions);
            String value = String.format("%0100d", numbers.incrementAndGet());
            var record = new ProducerRecord<String, String>(topic, partition.partition(), null, value);
            answers.add(producer.send(record, (stored, error) -> {
                if (error != null) {
                    exit(error);
                } else if (records.put(new Position(partition, stored.offset()), value) != null) {
                    exit(new AssertionError("two records have offset " + stored.offset() + " of " + partition));
                }
            }));
        }
        return answers;
    }

    /** Sets the quota of a new client ID. Kafka stores each quota in a znode of its own. */
    Object setQuota() throws Exception {
        long number = numbers.incrementAndGet();
        var client = new ClientQuotaEntity(Map.of(ClientQuotaEntity.CLIENT_ID, "client-" + number));
        var rate = new ClientQuotaAlteration.Op(RATE, (double) number);
        try {
            admin.alterClientQuotas(List.of(new ClientQuotaAlteration(client, List.of(rate)))).all().get();
        } catch (ExecutionException error) {
            // A broker refuses quotas while /controller does not exist. The run checks the controllers.
            if (error.getCause() instanceof ControllerMovedException) {
                return null;
            }
            throw error;
        }
        return quotas.put(client, rate.value());
    }

    int verifyTopics() throws Exception {
        Map<String, Integer> found = new HashMap<>();
        admin.describeTopics(topics.keySet()).allTopicNames().get()
            .forEach((name, topic) -> found.put(name, topic.partitions().size()));
        return compare("topic", topics, found);
    }

    int verifyRecords() {
        Map<Position, String> found = new HashMap<>();
        Set<TopicPartition> unread = new HashSet<>();
        records.keySet().forEach(position -> unread.add(position.partition));
        Map<String, Object> own = Map.of("auto.offset.reset", "earliest", "default.api.timeout.ms", PATIENCE_MS, "max.poll.records", 100_000);
        try (var consumer = new KafkaConsumer<>(settings(own), new StringDeserializer(), new StringDeserializer())) {
            consumer.assign(unread);
            Map<TopicPartition, Long> ends = consumer.endOffsets(unread);
            while (!unread.isEmpty()) {
                for (var record : consumer.poll(Duration.ofMillis(200))) {
                    TopicPartition partition = new TopicPartition(record.topic(), record.partition());
                    found.put(new Position(partition, record.offset()), record.value());
                }
                unread.removeIf(partition -> consumer.position(partition) >= ends.get(partition));
            }
        }
        return compare("record", records, found);
    }

    int verifyQuotas() throws Exception {
        Map<ClientQuotaEntity, Double> found = new HashMap<>();
        admin.describeClientQuotas(ClientQuotaFilter.all()).entities().get()
            .forEach((client, values) -> found.put(client, values.get(RATE)));
        return compare("quota", quotas, found);
    }

    static <K, V> int compare(String what, Map<K, V> acknowledged, Map<K, V> found) {
        acknowledged.forEach((key, value) ->
            check(value.equals(found.get(key)), what + " " + key + " is " + found.get(key) + ", not " + value));
        check(found.size() == acknowledged.size(), "there is a " + what + " that was never acknowledged");
        return acknowledged.size();
    }

    static void check(boolean condition, String otherwise) {
        if (!condition) {
            throw new AssertionError(otherwise);
        }
    }
}
