package interop;

import static interop.Client.LIMIT;
import static interop.Client.body;
import static interop.Client.factory;

import java.util.ArrayList;
import java.util.BitSet;
import java.util.List;
import java.util.Map;
import java.util.function.BooleanSupplier;

import jakarta.jms.Connection;
import jakarta.jms.JMSException;
import jakarta.jms.Message;
import jakarta.jms.MessageProducer;
import jakarta.jms.Session;

/**
 * Applications that send and receive numbered, persistent messages without a pause, and have no
 * error handling: they never resend, and never recreate a JMS object. The first exception that one
 * of them gets, from a call or through its ExceptionListener, fails every later command.
 */
final class Traffic {
    private final List<Connection> connections = new ArrayList<>();
    private final List<Thread> producers = new ArrayList<>();

    // The remaining fields are guarded by this.
    private final List<int[]> sentByProducer = new ArrayList<>();
    private final BitSet received = new BitSet();
    private int numbered;
    private int duplicates;
    private boolean stopping;
    private Exception failure;

    private Traffic() {}

    static Map<String, Commands.Command> commands() {
        var traffic = new Traffic();
        return Map.of(
            "traffic-start", a -> traffic.start(a[0], a[1]),
            "traffic-advance", a -> traffic.advance(Integer.parseInt(a[0])),
            "traffic-stop", a -> traffic.stop());
    }

    /** Starts a producer and a consumer, each on its own connection. */
    private String start(String url, String queue) throws JMSException {
        Session consuming = connect(url);
        consuming.createConsumer(consuming.createQueue(queue)).setMessageListener(this::record);
        Session producing = connect(url);
        MessageProducer producer = producing.createProducer(producing.createQueue(queue));
        int[] sent = {0};
        synchronized (this) {
            sentByProducer.add(sent);
        }
        var thread = new Thread(() -> produce(producing, producer, sent), "producer");
        producers.add(thread);
        thread.start();
        return "started";
    }

    private Session connect(String url) throws JMSException {
        Connection connection = factory(url).createConnection();
        connections.add(connection);
        connection.setExceptionListener(this::fail);
        connection.start();
        return connection.createSession(Session.AUTO_ACKNOWLEDGE);
    }

    private void produce(Session session, MessageProducer producer, int[] sent) {
        try {
            for (int number = nextNumber(); number >= 0; number = nextNumber()) {
                producer.send(session.createTextMessage(String.valueOf(number)));
                synchronized (this) {
                    sent[0]++;
                    notifyAll();
                }
            }
        } catch (JMSException | RuntimeException e) {
            fail(e);
        }
    }

    private synchronized int nextNumber() {
        return stopping ? -1 : numbered++;
    }

    private synchronized void record(Message message) {
        try {
            int number = Integer.parseInt(body(message));
            duplicates += received.get(number) ? 1 : 0;
            received.set(number);
            notifyAll();
        } catch (JMSException e) {
            fail(e);
        }
    }

    /** Returns when every producer has sent count more messages. */
    private synchronized int advance(int count) throws Exception {
        for (int[] sent : sentByProducer) {
            int target = sent[0] + count;
            await(() -> sent[0] >= target, "a producer is blocked");
        }
        return numbered;
    }

    /** Stops the producers, and returns once every message has been received. */
    private String stop() throws Exception {
        synchronized (this) {
            stopping = true;
        }
        for (Thread producer : producers) {
            producer.join();
        }
        await(() -> received.cardinality() == numbered, "messages are lost");
        for (Connection connection : connections) {
            connection.close();
        }
        synchronized (this) {
            return numbered + " messages, " + duplicates + " delivered twice";
        }
    }

    private synchronized void await(BooleanSupplier condition, String otherwise) throws Exception {
        long deadline = System.currentTimeMillis() + LIMIT;
        while (failure == null && !condition.getAsBoolean()) {
            long remaining = deadline - System.currentTimeMillis();
            if (remaining <= 0) {
                throw new JMSException(otherwise + ": " + received.cardinality() + " of " + numbered + " received");
            }
            wait(remaining);
        }
        if (failure != null) {
            throw failure;
        }
    }

    private synchronized void fail(Exception e) {
        if (failure == null) {
            failure = e;
        }
        notifyAll();
    }
}
