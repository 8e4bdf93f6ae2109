package interop;

import java.nio.file.Path;
import java.util.Map;

import org.apache.activemq.artemis.core.config.impl.ConfigurationImpl;
import org.apache.activemq.artemis.core.remoting.impl.netty.NettyAcceptor;
import org.apache.activemq.artemis.core.server.JournalType;
import org.apache.activemq.artemis.core.server.embedded.EmbeddedActiveMQ;
import org.apache.activemq.artemis.core.settings.impl.AddressSettings;
import org.apache.activemq.broker.BrokerService;
import org.apache.activemq.command.ActiveMQQueue;

/**
 * A broker with AMQP 1.0 on 127.0.0.1, which keeps its messages in a folder and
 * makes the queues "queue://NAME" and the topics "topic://NAME" as they are used:
 *
 * <pre>Broker activemq|artemis FOLDER -listen 127.0.0.1:PORT</pre>
 *
 * It says where it listens, and then obeys "depth QUEUE": how many messages the
 * queue has, those included that a receiver has and has not settled.
 */
public final class Broker {
    /** Says how many messages a queue has. */
    private interface Running {
        long depth(String queue) throws Exception;
    }

    private Broker() {}

    public static void main(String[] args) throws Exception {
        Path dir = Path.of(args[1]);
        String address = args[3];
        Running broker = switch (args[0]) {
            case "activemq" -> activemq(address, dir);
            case "artemis" -> artemis(address, dir);
            default -> throw new IllegalArgumentException("no broker is called " + args[0]);
        };
        Commands.obey(Map.of("depth", a -> broker.depth(a[0])));
        System.exit(0); // whatever threads a broker leaves behind
    }

    private static Running activemq(String address, Path dir) throws Exception {
        var broker = new BrokerService();
        broker.setDataDirectory(dir.toString());
        broker.setUseJmx(false);
        broker.setUseShutdownHook(false);
        var connector = broker.addConnector("amqp://" + address);
        broker.start();
        broker.waitUntilStarted();
        listening(connector.getConnectUri().getPort());
        return queue -> {
            var destination = broker.getDestination(new ActiveMQQueue(queue));
            return destination.getDestinationStatistics().getMessages().getCount();
        };
    }

    private static Running artemis(String address, Path dir) throws Exception {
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
        return queue -> {
            var found = server.locateQueue(queue);
            return found == null ? -1 : found.getMessageCount();
        };
    }

    private static void listening(int port) {
        System.out.println("listening on 127.0.0.1:" + port);
    }
}
