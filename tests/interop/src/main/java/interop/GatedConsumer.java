package interop;

import static interop.Client.body;
import static interop.Client.factory;

import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.Map;

import jakarta.jms.Connection;
import jakarta.jms.JMSException;
import jakarta.jms.Message;
import jakarta.jms.MessageListener;
import jakarta.jms.Session;

/**
 * Consumes messages up to a limit, with AUTO_ACKNOWLEDGE and the default prefetch, and has no recovery code. consumer_test.go
 * describes the commands.
 */
final class GatedConsumer implements MessageListener {
    // The fields are guarded by this.
    private final List<String> processed = new ArrayList<>();
    private int limit;
    private Exception failure;

    static Map<String, Commands.Command> commands() {
        var byQueue = new HashMap<String, GatedConsumer>();
        return Map.of(
            "consumer-start", a -> {
                byQueue.put(a[1], new GatedConsumer(a[0], a[1]));
                return "started";
            },
            "consumer-limit", a -> byQueue.get(a[0]).setLimit(Integer.parseInt(a[1])),
            "consumer-status", a -> byQueue.get(a[0]).status());
    }

    private GatedConsumer(String url, String address) throws JMSException {
        Connection connection = factory(url).createConnection();
        connection.setExceptionListener(this::fail);
        Session session = connection.createSession(Session.AUTO_ACKNOWLEDGE);
        session.createConsumer(session.createQueue(address)).setMessageListener(this);
        connection.start();
    }

    @Override
    public synchronized void onMessage(Message message) {
        try {
            while (processed.size() >= limit) {
                wait();
            }
            processed.add(body(message));
        } catch (InterruptedException | JMSException e) {
            fail(e);
        }
    }

    private synchronized String setLimit(int limit) {
        this.limit = limit;
        notifyAll();
        return "set";
    }

    private synchronized void fail(Exception e) {
        if (failure == null) {
            failure = e;
        }
    }

    private synchronized String status() throws Exception {
        if (failure != null) {
            throw failure;
        }
        return String.join(" ", processed);
    }
}
