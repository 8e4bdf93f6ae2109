package interop;

import java.nio.file.Path;
import java.util.Map;

import org.apache.activemq.artemis.api.core.QueueConfiguration;
import org.apache.activemq.artemis.api.core.RoutingType;
import org.apache.activemq.artemis.api.core.SimpleString;
import org.apache.activemq.artemis.core.config.impl.ConfigurationImpl;
import org.apache.activemq.artemis.core.remoting.impl.netty.NettyAcceptor;
import org.apache.activemq.artemis.core.server.ActiveMQServer;
import org.apache.activemq.artemis.core.server.JournalType;
import org.apache.activemq.artemis.core.server.embedded.EmbeddedActiveMQ;
import org.apache.activemq.artemis.core.server.impl.AddressInfo;
import org.apache.activemq.artemis.core.settings.impl.AddressFullMessagePolicy;
import org.apache.activemq.artemis.core.settings.impl.AddressSettings;
import org.apache.activemq.broker.BrokerService;
import org.apache.activemq.broker.region.policy.PolicyEntry;
import org.apache.activemq.broker.region.policy.PolicyMap;
import org.apache.activemq.command.ActiveMQQueue;

/**
 * A broker with AMQP 1.0 on 127.0.0.1, which keeps its messages in a folder and
 * makes the queues "queue://NAME" and the topics "topic://NAME" as they are used:
 *
 * <pre>Broker activemq|artemis FOLDER -listen 127.0.0.1:PORT</pre>
 *
 * It says where it listens, and then obeys "depth QUEUE": how many messages the
 * queue has, those included that a receiver has and has not settled.
 * It also obeys "declare NAME KIND", and Artemis "delete NAME".
 */
public final class Broker {
    private Broker() {}

    public static void main(String[] args) throws Exception {
        Path dir = Path.of(args[1]);
        String address = args[3];
        var commands = switch (args[0]) {
            case "activemq" -> activemq(address, dir);
            case "artemis" -> artemis(address, dir);
            default -> throw new IllegalArgumentException("no broker is called " + args[0]);
        };
        Commands.obey(commands);
        System.exit(0); // whatever threads a broker leaves behind
    }

    private static Map<String, Commands.Command> activemq(String address, Path dir) throws Exception {
        var broker = new BrokerService();
        broker.setDataDirectory(dir.toString());
        var policies = new PolicyMap();
        broker.setDestinationPolicy(policies);
        broker.setUseJmx(false);
        broker.setUseShutdownHook(false);
        var connector = broker.addConnector("amqp://" + address);
        broker.start();
        broker.waitUntilStarted();
        listening(connector.getConnectUri().getPort());
        return Map.of(
            "depth", a -> broker.getDestination(new ActiveMQQueue(a[0])).getDestinationStatistics().getMessages().getCount(),
            "declare", a -> {
                var policy = new PolicyEntry();
                policy.setAllConsumersExclusiveByDefault(a[1].equals("exclusive"));
                policies.put(new ActiveMQQueue(a[0]), policy);
                return "declared";
            });
    }

    private static Map<String, Commands.Command> artemis(String address, Path dir) throws Exception {
        var settings = new AddressSettings().setAutoDeleteQueues(false).setAutoDeleteAddresses(false);
        var config = new ConfigurationImpl()
            .setSecurityEnabled(false)
            .setJournalType(JournalType.NIO)
            .setJournalDatasync(false) // it is killed, not the machine
            .setMaxDiskUsage(-1) // by default, it grants no credit unless a tenth of the file system is free
            .setBindingsDirectory(dir.resolve("bindings").toString())
            .setJournalDirectory(dir.resolve("journal").toString())
            .setLargeMessagesDirectory(dir.resolve("large").toString())
            .setPagingDirectory(dir.resolve("paging").toString())
            .addAddressSetting("#", settings)
            .addAcceptorConfiguration("amqp", "tcp://" + address + "?protocols=AMQP;anycastPrefix=queue://;multicastPrefix=topic://");
        var broker = new EmbeddedActiveMQ().setConfiguration(config).start();
        var server = broker.getActiveMQServer();
        var acceptor = (NettyAcceptor) server.getRemotingService().getAcceptor("amqp");
        listening(acceptor.getActualPort());
        return Map.of(
            "depth", a -> {
                var found = server.locateQueue(a[0]);
                return found == null ? -1 : found.getMessageCount();
            },
            "declare", a -> declare(server, a[0], a[1]),
            "delete", a -> {
                server.removeAddressInfo(SimpleString.of(a[0]), null, true);
                return "deleted";
            });
    }

    /** Creates a queue or topic. An attach does not create such a queue again after its deletion. */
    private static String declare(ActiveMQServer server, String name, String kind) throws Exception {
        var settings = new AddressSettings().setAutoCreateAddresses(false).setAutoCreateQueues(false);
        if (kind.equals("small")) {
            settings.setMaxSizeMessages(3).setAddressFullMessagePolicy(AddressFullMessagePolicy.FAIL);
        }
        if (kind.equals("three-attempts")) {
            settings.setMaxDeliveryAttempts(3);
        }
        if (kind.equals("topic")) {
            server.addAddressInfo(new AddressInfo(SimpleString.of(name), RoutingType.MULTICAST));
        } else {
            server.getAddressSettingsRepository().addMatch(name, settings);
            server.createQueue(QueueConfiguration.of(name).setRoutingType(RoutingType.ANYCAST).setAutoCreateAddress(true)
                .setExclusive(kind.equals("exclusive")).setMaxConsumers(Map.of("one-consumer", 1, "two-consumers", 2).getOrDefault(kind, -1)));
        }
        return "declared";
    }

    private static void listening(int port) {
        System.out.println("listening on 127.0.0.1:" + port);
    }
}
