package interop;

import java.util.ArrayList;
import java.util.Arrays;
import java.util.Collections;
import java.util.Enumeration;
import java.util.HashSet;
import java.util.List;
import java.util.Map;
import java.util.Random;
import java.util.concurrent.BlockingQueue;
import java.util.concurrent.LinkedBlockingQueue;
import java.util.concurrent.TimeUnit;

import jakarta.jms.CompletionListener;
import jakarta.jms.Connection;
import jakarta.jms.Destination;
import jakarta.jms.JMSContext;
import jakarta.jms.JMSException;
import jakarta.jms.Message;
import jakarta.jms.MessageConsumer;
import jakarta.jms.MessageProducer;
import jakarta.jms.Session;
import org.apache.qpid.jms.JmsConnectionFactory;

/**
 * What the interop tests have Qpid JMS do. Each command connects to a URL, its
 * first argument, and fails when something does not come that should. The body
 * of a message is its number, from 0 on.
 */
public final class Client {
    static final int LIMIT = 60_000; // milliseconds for whatever must come

    private Client() {}

    public static void main(String[] args) throws Exception {
        Commands.obey(List.of(Map.ofEntries(
            Map.entry("send", a -> send(a[0], a[1], Integer.parseInt(a[2]), a[3])),
            Map.entry("receive", a -> receive(a[0], a[1], Integer.parseInt(a[2]), a[3])),
            Map.entry("move", a -> move(a[0], a[1], a[2], Integer.parseInt(a[3]), a[4])),
            Map.entry("batches", a -> receiveBatches(a[0], a[1], Integer.parseInt(a[2]))),
            Map.entry("overtake", a -> overtakeDelayed(a[0], a[1])),
            Map.entry("select", a -> select(a[0], a[1])),
            Map.entry("browse", a -> browse(a[0], a[1])),
            Map.entry("request", a -> request(a[0], a[1])),
            Map.entry("large", a -> large(a[0], a[1], Integer.parseInt(a[2]))),
            Map.entry("topic", a -> topic(a[0], a[1])),
            Map.entry("durable", a -> durable(a[0], a[1])),
            Map.entry("unsubscribe", a -> unsubscribe(a[0], a[1])),
            Map.entry("shared", a -> shared(a[0], a[1])),
            Map.entry("listen", a -> listen(a[0], a[1], Integer.parseInt(a[2]))),
            Map.entry("context", a -> context(a[0], a[1], Integer.parseInt(a[2]))),
            Map.entry("context-move", a -> moveInContext(a[0], a[1], a[2], Integer.parseInt(a[3]))),
            Map.entry("workers", a -> workers(a[0], a[1], Integer.parseInt(a[2]))),
            Map.entry("poll", a -> poll(a[0], a[1], Integer.parseInt(a[2]))),
            Map.entry("produce", a -> produce(a[0], a[1], Integer.parseInt(a[2]))),
            Map.entry("collect", a -> collect(a[0], a[1], Integer.parseInt(a[2])))),
            QueueCases.commands(), TopicCases.commands(), SpringCases.commands(), Mover.commands(), Traffic.commands(), Roaming.commands(),
            ContinuousSender.commands(), GatedConsumer.commands(), PoisonCases.commands(), TokenCases.commands(), Day.commands()));
        System.exit(0);
    }

    /** Without limits of its own, a call waits for ever. */
    static JmsConnectionFactory factory(String url) {
        var factory = new JmsConnectionFactory(url);
        factory.setRequestTimeout(LIMIT);
        factory.setSendTimeout(LIMIT);
        return factory;
    }

    /** A connection with one session. */
    private record Peer(Connection connection, Session session) implements AutoCloseable {
        /** How is "auto" for a session without transactions, and otherwise what end() does with the one there is. */
        static Peer connect(String url, String how) throws JMSException {
            Connection connection = factory(url).createConnection();
            connection.start();
            return new Peer(connection, connection.createSession(how.equals("auto") ? Session.AUTO_ACKNOWLEDGE : Session.SESSION_TRANSACTED));
        }

        static Peer connect(String url) throws JMSException {
            return connect(url, "auto");
        }

        void end(String how) throws JMSException {
            switch (how) {
                case "auto" -> { }
                case "commit" -> session.commit();
                case "rollback" -> session.rollback();
                default -> throw new IllegalArgumentException(how);
            }
        }

        void send(Destination to, int count) throws JMSException {
            try (MessageProducer producer = session.createProducer(to)) {
                for (int i = 0; i < count; i++) {
                    producer.send(session.createTextMessage(String.valueOf(i)));
                }
            }
        }

        @Override
        public void close() throws JMSException {
            connection.close();
        }
    }

    static String body(Message message) throws JMSException {
        if (message == null) {
            throw new JMSException("no message within " + LIMIT + " ms");
        }
        return message.getBody(String.class);
    }

    /** Receives the messages 0 to count-1, in order. */
    private static void expect(MessageConsumer consumer, int count) throws JMSException {
        expect(consumer, 0, count);
    }

    private static void expect(MessageConsumer consumer, int from, int to) throws JMSException {
        for (int i = from; i < to; i++) {
            String body = body(consumer.receive(LIMIT));
            if (!body.equals(String.valueOf(i))) {
                throw new JMSException("received " + body + ", want " + i);
            }
        }
    }

    private static int send(String url, String queue, int count, String how) throws JMSException {
        try (Peer peer = Peer.connect(url, how)) {
            peer.send(peer.session.createQueue(queue), count);
            peer.end(how);
            return count;
        }
    }

    private static int receive(String url, String queue, int count, String how) throws JMSException {
        try (Peer peer = Peer.connect(url, how)) {
            expect(peer.session.createConsumer(peer.session.createQueue(queue)), count);
            peer.end(how);
            return count;
        }
    }

    /** Receives the messages 0 to count-1 in order, and commits after every tenth. */
    private static int receiveBatches(String url, String queue, int count) throws JMSException {
        try (Peer peer = Peer.connect(url, "commit")) {
            MessageConsumer consumer = peer.session.createConsumer(peer.session.createQueue(queue));
            for (int from = 0; from < count; from += 10) {
                expect(consumer, from, from + 10);
                peer.session.commit();
            }
            return count;
        }
    }

    /** Sends a message with a long delivery delay and one without, and returns the first that arrives. */
    private static String overtakeDelayed(String url, String queue) throws JMSException {
        try (Peer peer = Peer.connect(url)) {
            Destination destination = peer.session.createQueue(queue);
            MessageProducer producer = peer.session.createProducer(destination);
            producer.setDeliveryDelay(10L * LIMIT);
            producer.send(peer.session.createTextMessage("delayed"));
            peer.send(destination, 1);
            return body(peer.session.createConsumer(destination).receive(LIMIT));
        }
    }

    /** Takes messages from one queue and puts as many into another, in one transaction. */
    private static int move(String url, String from, String to, int count, String how) throws JMSException {
        try (Peer peer = Peer.connect(url, how)) {
            Session session = peer.session;
            MessageConsumer consumer = session.createConsumer(session.createQueue(from));
            MessageProducer producer = session.createProducer(session.createQueue(to));
            for (int i = 0; i < count; i++) {
                producer.send(session.createTextMessage(body(consumer.receive(LIMIT))));
            }
            peer.end(how);
            return count;
        }
    }

    /** Sends ten messages, every second one red, and receives the red ones. */
    private static String select(String url, String queue) throws JMSException {
        try (Peer peer = Peer.connect(url)) {
            Destination destination = peer.session.createQueue(queue);
            MessageProducer producer = peer.session.createProducer(destination);
            for (int i = 0; i < 10; i++) {
                Message message = peer.session.createTextMessage(String.valueOf(i));
                message.setStringProperty("colour", i % 2 == 0 ? "blue" : "red");
                producer.send(message);
            }
            MessageConsumer consumer = peer.session.createConsumer(destination, "colour = 'red'");
            var red = new ArrayList<String>();
            for (int i = 0; i < 5; i++) {
                red.add(body(consumer.receive(LIMIT)));
            }
            return String.join(" ", red);
        }
    }

    private static int browse(String url, String queue) throws JMSException {
        try (Peer peer = Peer.connect(url)) {
            Enumeration<?> messages = peer.session.createBrowser(peer.session.createQueue(queue)).getEnumeration();
            return Collections.list(messages).size();
        }
    }

    /**
     * Three requests, answered to the temporary queue of whoever asks. An answer
     * is accepted once it is received, so the service has a thread of its own.
     */
    private static String request(String url, String queue) throws JMSException {
        try (Peer service = Peer.connect(url); Peer client = Peer.connect(url)) {
            MessageProducer replier = service.session.createProducer(null);
            service.session.createConsumer(service.session.createQueue(queue)).setMessageListener(request -> {
                try {
                    replier.send(request.getJMSReplyTo(), service.session.createTextMessage(body(request).toUpperCase()));
                } catch (JMSException e) {
                    e.printStackTrace(); // and the answer is missed
                }
            });
            MessageProducer requests = client.session.createProducer(client.session.createQueue(queue));
            Destination mine = client.session.createTemporaryQueue();
            MessageConsumer replies = client.session.createConsumer(mine);
            var answers = new ArrayList<String>();
            for (String word : List.of("one", "two", "three")) {
                Message request = client.session.createTextMessage(word);
                request.setJMSReplyTo(mine);
                requests.send(request);
                answers.add(body(replies.receive(LIMIT)));
            }
            return String.join(" ", answers);
        }
    }

    private static int large(String url, String queue, int size) throws JMSException {
        byte[] sent = new byte[size];
        new Random(size).nextBytes(sent);
        try (Peer peer = Peer.connect(url)) {
            Destination destination = peer.session.createQueue(queue);
            var message = peer.session.createBytesMessage();
            message.writeBytes(sent);
            peer.session.createProducer(destination).send(message);
            Message got = peer.session.createConsumer(destination).receive(LIMIT);
            if (got == null || !Arrays.equals(sent, got.getBody(byte[].class))) {
                throw new JMSException("not the message that was sent: " + got);
            }
            return size;
        }
    }

    /** Three messages to a topic with two subscribers. */
    private static String topic(String url, String name) throws JMSException {
        try (Peer peer = Peer.connect(url)) {
            Destination topic = peer.session.createTopic(name);
            var subscribers = List.of(peer.session.createConsumer(topic), peer.session.createConsumer(topic));
            peer.send(topic, 3);
            for (MessageConsumer subscriber : subscribers) {
                expect(subscriber, 3);
            }
            return "3 3";
        }
    }

    /** A subscriber leaves, and comes back to what was sent in between. */
    private static int durable(String url, String name) throws JMSException {
        try (Peer peer = Peer.connect(url + "?jms.clientID=" + name)) {
            var topic = peer.session.createTopic(name);
            peer.session.createDurableConsumer(topic, "news").close();
            peer.send(topic, 3);
            expect(peer.session.createDurableConsumer(topic, "news"), 3);
            return 3;
        }
    }

    private static String unsubscribe(String url, String name) throws JMSException {
        try (Peer peer = Peer.connect(url + "?jms.clientID=" + name)) {
            peer.session.unsubscribe("news");
            return "unsubscribed";
        }
    }

    /** Two consumers share a durable subscription: each message reaches one of them. */
    private static int shared(String url, String name) throws JMSException, InterruptedException {
        try (Peer peer = Peer.connect(url + "?jms.clientID=" + name)) {
            var topic = peer.session.createTopic(name);
            var got = new LinkedBlockingQueue<String>();
            for (int i = 0; i < 2; i++) {
                Session own = peer.connection.createSession();
                own.createSharedDurableConsumer(topic, "team").setMessageListener(message -> take(got, message));
            }
            peer.send(topic, 20);
            return distinct(got, 20);
        }
    }

    /** Sends without waiting for outcomes, and receives by a listener. */
    private static int listen(String url, String queue, int count) throws JMSException, InterruptedException {
        try (Peer sending = Peer.connect(url); Peer receiving = Peer.connect(url)) {
            var got = new LinkedBlockingQueue<String>();
            receiving.session.createConsumer(receiving.session.createQueue(queue)).setMessageListener(message -> take(got, message));
            var accepted = new LinkedBlockingQueue<String>();
            var listener = new CompletionListener() {
                @Override
                public void onCompletion(Message message) {
                    take(accepted, message);
                }

                @Override
                public void onException(Message message, Exception e) {
                    e.printStackTrace(); // and the message is missed below
                }
            };
            MessageProducer producer = sending.session.createProducer(sending.session.createQueue(queue));
            for (int i = 0; i < count; i++) {
                producer.send(sending.session.createTextMessage(String.valueOf(i)), listener);
            }
            return Math.min(distinct(accepted, count), distinct(got, count));
        }
    }

    private static void take(BlockingQueue<String> to, Message message) {
        try {
            to.add(body(message));
        } catch (JMSException e) {
            e.printStackTrace(); // and the message is missed
        }
    }

    /** Takes count messages, none of which may be there twice. */
    private static int distinct(BlockingQueue<String> from, int count) throws JMSException, InterruptedException {
        var seen = new HashSet<String>();
        while (seen.size() < count) {
            String body = from.poll(LIMIT, TimeUnit.MILLISECONDS);
            if (body == null || !seen.add(body)) {
                throw new JMSException("after " + seen.size() + " messages: " + body);
            }
        }
        return count;
    }

    /** The simplified API of JMS 2.0, whose producer has no destination of its own. */
    private static int context(String url, String queue, int count) {
        try (JMSContext context = factory(url).createContext()) {
            var destination = context.createQueue(queue);
            for (int i = 0; i < count; i++) {
                context.createProducer().send(destination, String.valueOf(i));
            }
            var consumer = context.createConsumer(destination);
            int got = 0;
            while (got < count && consumer.receiveBody(String.class, LIMIT) != null) {
                got++;
            }
            return got;
        }
    }

    /** Moves each message in a transaction of its own, after a send that it rolls back. */
    private static int moveInContext(String url, String from, String to, int count) {
        try (JMSContext context = factory(url).createContext(JMSContext.SESSION_TRANSACTED)) {
            context.createProducer().send(context.createQueue(to), "rolled back");
            context.rollback();
            var consumer = context.createConsumer(context.createQueue(from));
            for (int i = 0; i < count; i++) {
                context.createProducer().send(context.createQueue(to), consumer.receiveBody(String.class, LIMIT));
                context.commit();
            }
            return count;
        }
    }

    /** Each worker connects, takes one message, and leaves with its prefetch. Returns how many different messages they have got. */
    private static int workers(String url, String queue, int count) throws JMSException {
        var got = new HashSet<String>();
        for (int i = 0; i < count; i++) {
            try (Peer peer = Peer.connect(url)) {
                got.add(body(peer.session.createConsumer(peer.session.createQueue(queue)).receive(LIMIT)));
            }
        }
        return got.size();
    }

    /** Drains one credit at a time, and returns the number of messages until the queue was empty. */
    private static int poll(String url, String queue, int most) throws JMSException {
        try (Peer peer = Peer.connect(url + "?jms.prefetchPolicy.all=0")) {
            MessageConsumer consumer = peer.session.createConsumer(peer.session.createQueue(queue));
            int got = 0;
            while (got < most && consumer.receiveNoWait() != null) {
                got++;
            }
            return got;
        }
    }

    /**
     * Sends count messages, each until it is accepted, and says how many
     * producers that took: one that a broker's end has closed stays so.
     */
    private static int produce(String url, String queue, int count) throws JMSException, InterruptedException {
        try (Peer peer = Peer.connect(url)) {
            Destination destination = peer.session.createQueue(queue);
            MessageProducer producer = null;
            int producers = 0;
            long last = System.nanoTime(); // when a message was accepted
            for (int i = 0; i < count;) {
                try {
                    if (producer == null) {
                        producer = peer.session.createProducer(destination);
                        producers++;
                    }
                    producer.send(peer.session.createTextMessage(String.valueOf(i)));
                    last = System.nanoTime();
                    i++;
                } catch (JMSException e) {
                    if (System.nanoTime() - last > TimeUnit.MILLISECONDS.toNanos(LIMIT)) {
                        throw e;
                    }
                    producer = null;
                    Thread.sleep(50); // the broker is away
                }
            }
            return producers;
        }
    }

    /** Receives until each of the messages 0 to count-1 has come, and says how many came again. */
    private static int collect(String url, String queue, int count) throws JMSException {
        try (Peer peer = Peer.connect(url)) {
            MessageConsumer consumer = peer.session.createConsumer(peer.session.createQueue(queue));
            var seen = new HashSet<String>();
            int again = 0;
            while (seen.size() < count) {
                if (!seen.add(body(consumer.receive(LIMIT)))) {
                    again++;
                }
            }
            return again;
        }
    }
}
