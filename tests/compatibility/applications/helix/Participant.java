import java.io.IOException;
import java.util.Map;
import java.util.concurrent.ConcurrentHashMap;
import java.util.stream.Collectors;
import org.apache.helix.HelixManager;
import org.apache.helix.HelixManagerFactory;
import org.apache.helix.InstanceType;
import org.apache.helix.NotificationContext;
import org.apache.helix.model.Message;
import org.apache.helix.participant.statemachine.StateModel;
import org.apache.helix.participant.statemachine.StateModelFactory;
import org.apache.helix.participant.statemachine.StateModelInfo;
import org.apache.helix.participant.statemachine.Transition;

/** A participant that remembers which replicas it holds. Arguments: hosts, cluster, instance. */
public class Participant extends StateModelFactory<Participant.Replica> {
    static final Map<String, String> held = new ConcurrentHashMap<>();

    @StateModelInfo(initialState = "OFFLINE", states = {"LEADER", "STANDBY"})
    public static class Replica extends StateModel {
        final String partition;

        Replica(String partition) {
            this.partition = partition;
        }

        @Transition(from = "*", to = "*")
        public void change(Message message, NotificationContext context) {
            switch (message.getToState()) {
                case "LEADER", "STANDBY" -> held.put(partition, message.getToState());
                default -> reset();
            }
        }

        @Override
        public void reset() {
            held.remove(partition);
        }
    }

    @Override
    public Replica createNewStateModel(String resource, String partition) {
        return new Replica(partition);
    }

    static String join(String hosts, String cluster, String instance) throws Exception {
        HelixManager manager =
                HelixManagerFactory.getZKHelixManager(cluster, instance, InstanceType.PARTICIPANT, hosts);
        manager.getStateMachineEngine().registerStateModelFactory("LeaderStandby", new Participant());
        manager.connect();
        return "";
    }

    public static void main(String[] arguments) throws IOException {
        Commands.serve(words -> switch (words[0]) {
            case "join" -> join(arguments[0], arguments[1], arguments[2]);
            case "held" -> held.entrySet().stream()
                    .map(replica -> replica.getKey() + "/" + arguments[2] + "/" + replica.getValue())
                    .collect(Collectors.joining(" "));
            default -> throw new IllegalArgumentException(words[0]);
        });
    }
}
