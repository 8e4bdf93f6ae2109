package interop;

import static interop.Client.factory;

import java.util.HashMap;
import java.util.Map;

import jakarta.jms.Connection;
import jakarta.jms.JMSException;
import jakarta.jms.Message;
import jakarta.jms.MessageProducer;
import jakarta.jms.Queue;
import jakarta.jms.Session;

/**
 * Sends numbered, persistent messages synchronously, and has no recovery code. sender_test.go describes the commands.
 */
final class ContinuousSender {
    // The fields are guarded by this.
    private int sent;
    private int completed;
    private boolean stopped;
    private Exception failure;

    static Map<String, Commands.Command> commands() {
        var byQueue = new HashMap<String, ContinuousSender>();
        return Map.of(
            "sender-start", a -> {
                byQueue.put(a[1], new ContinuousSender(a[0], a[1], a[2].equals("anonymous")));
                return "started";
            },
            "sender-status", a -> byQueue.get(a[0]).status(),
            "sender-stop", a -> byQueue.get(a[0]).stop());
    }

    private ContinuousSender(String url, String address, boolean anonymous) throws JMSException {
        Connection connection = factory(url).createConnection();
        connection.setExceptionListener(this::fail);
        Session session = connection.createSession(Session.AUTO_ACKNOWLEDGE);
        Queue queue = session.createQueue(address);
        MessageProducer producer = session.createProducer(anonymous ? null : queue);
        new Thread(() -> {
            try {
                for (int number = 1; beginSend(); number++) {
                    Message message = session.createTextMessage(String.valueOf(number));
                    if (anonymous) {
                        producer.send(queue, message);
                    } else {
                        producer.send(message);
                    }
                    completeSend();
                }
            } catch (JMSException | RuntimeException e) {
                fail(e);
            }
        }, address).start();
    }

    /** Counts the next message as sent, or returns false if the sender has been stopped. */
    private synchronized boolean beginSend() {
        if (!stopped) {
            sent++;
        }
        return !stopped;
    }

    private synchronized void completeSend() {
        completed++;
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
        return sent + " " + completed;
    }

    private synchronized String stop() {
        stopped = true;
        return "stopped";
    }
}
