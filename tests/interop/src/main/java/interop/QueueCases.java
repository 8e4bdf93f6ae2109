package interop;

import static interop.Client.LIMIT;
import static interop.Client.body;
import static interop.Client.factory;

import java.util.Map;
import java.util.StringJoiner;

import jakarta.jms.Connection;
import jakarta.jms.JMSContext;
import jakarta.jms.JMSException;
import jakarta.jms.Message;
import jakarta.jms.MessageConsumer;
import jakarta.jms.MessageProducer;
import jakarta.jms.Queue;
import jakarta.jms.Session;
import org.apache.qpid.jms.JmsConnection;

/** Qpid JMS commands for the tests of embedded queues. The first two arguments are a URL and a queue. */
final class QueueCases {
    private QueueCases() {}

    static Map<String, Commands.Command> commands() {
        return Map.of(
            "context-transactions", a -> contextTransactions(a[0], a[1], Integer.parseInt(a[2])),
            "commit-oversized", a -> commitOversized(a[0], a[1], Integer.parseInt(a[2])),
            "delivery-counts", a -> deliveryCounts(a[0], a[1], Integer.parseInt(a[2]), Integer.parseInt(a[3])),
            "send-expiring", a -> sendExpiring(a[0], a[1], Integer.parseInt(a[2])));
    }

    /** Commits the messages 0 to count-1 with an anonymous producer, and rolls back another message before each. */
    private static int contextTransactions(String url, String name, int count) {
        try (JMSContext context = factory(url).createContext(JMSContext.SESSION_TRANSACTED)) {
            Queue queue = context.createQueue(name);
            for (int i = 0; i < count; i++) {
                context.createProducer().send(queue, "rolled back");
                context.rollback();
                context.createProducer().send(queue, String.valueOf(i));
                context.commit();
            }
            return count;
        }
    }

    /**
     * Commits a message of the given size between two small ones, and returns the
     * exception. Then it commits the message 0 in the same session.
     */
    private static String commitOversized(String url, String name, int size) throws JMSException {
        try (Connection connection = factory(url).createConnection()) {
            Session session = connection.createSession(Session.SESSION_TRANSACTED);
            MessageProducer producer = session.createProducer(session.createQueue(name));
            producer.send(session.createTextMessage("before"));
            producer.send(session.createTextMessage("x".repeat(size)));
            producer.send(session.createTextMessage("after"));
            String result = "committed";
            try {
                session.commit();
            } catch (JMSException e) {
                result = e.toString();
            }
            producer.send(session.createTextMessage("0"));
            session.commit();
            return result;
        }
    }

    /**
     * Receives count messages without acknowledging them and returns "BODY:JMSXDeliveryCount"
     * for each. Before closing the connection it waits until the client has
     * prefetched the given number of further messages.
     */
    private static String deliveryCounts(String url, String name, int count, int prefetched) throws Exception {
        try (var connection = (JmsConnection) factory(url).createConnection()) {
            var arrivals = new ArrivalLatch(count + prefetched);
            connection.addConnectionListener(arrivals);
            connection.start();
            Session session = connection.createSession(Session.CLIENT_ACKNOWLEDGE);
            MessageConsumer consumer = session.createConsumer(session.createQueue(name));
            var counts = new StringJoiner(" ");
            for (int i = 0; i < count; i++) {
                Message message = consumer.receive(LIMIT);
                counts.add(body(message) + ":" + message.getIntProperty("JMSXDeliveryCount"));
            }
            arrivals.await();
            return counts.toString();
        }
    }

    /** Sends the messages 0 to count-1 with a short time to live. */
    private static int sendExpiring(String url, String name, int count) {
        try (JMSContext context = factory(url).createContext()) {
            for (int i = 0; i < count; i++) {
                context.createProducer().setTimeToLive(200).send(context.createQueue(name), String.valueOf(i));
            }
            return count;
        }
    }
}
