package interop;

import static interop.Client.LIMIT;
import static interop.Client.body;
import static interop.Client.factory;

import java.util.ArrayList;
import java.util.Collections;
import java.util.Enumeration;
import java.util.Locale;
import java.util.Map;
import java.util.StringJoiner;
import java.util.concurrent.Callable;
import java.util.concurrent.LinkedBlockingQueue;
import java.util.concurrent.TimeUnit;

import jakarta.jms.JMSException;
import jakarta.jms.Message;
import jakarta.jms.MessageProducer;
import jakarta.jms.Session;
import org.springframework.jms.core.JmsTemplate;
import org.springframework.jms.listener.DefaultMessageListenerContainer;
import org.springframework.jms.listener.SessionAwareMessageListener;

/**
 * Commands that use Spring JMS. The first two arguments are a URL and a queue. The
 * connection factory does not cache, so each JmsTemplate call opens and closes a
 * connection. An answer lists what was received, separated by spaces.
 */
final class SpringCases {
    /** An application error. Spring would treat a JMSException as a broken connection and recreate the consumer. */
    private static final class ListenerFailure extends RuntimeException {
        private static final long serialVersionUID = 1;
    }

    private SpringCases() {}

    static Map<String, Commands.Command> commands() {
        return Map.of(
            "spring-send", a -> send(a[0], a[1], Integer.parseInt(a[2])),
            "spring-receive", a -> receive(a[0], a[1], Integer.parseInt(a[2])),
            "spring-select", a -> body(template(a[0]).receiveSelected(a[1], "n = " + a[2])),
            "spring-browse", a -> browse(a[0], a[1]),
            "spring-request", a -> request(a[0], a[1], Boolean.parseBoolean(a[2])),
            "spring-forward", a -> forward(a[0], a[1], a[2], Integer.parseInt(a[3]), Integer.parseInt(a[4])),
            "spring-reply-rollback", a -> replyAfterRollback(a[0], a[1]));
    }

    private static JmsTemplate template(String url) {
        var template = new JmsTemplate(factory(url));
        template.setReceiveTimeout(LIMIT);
        return template;
    }

    /** Sends the messages 0 to count-1, each with its number in the property n. */
    private static int send(String url, String queue, int count) {
        JmsTemplate template = template(url);
        for (int i = 0; i < count; i++) {
            int n = i;
            template.convertAndSend(queue, String.valueOf(n), message -> {
                message.setIntProperty("n", n);
                return message;
            });
        }
        return count;
    }

    private static String receive(String url, String queue, int count) throws JMSException {
        JmsTemplate template = template(url);
        var bodies = new StringJoiner(" ");
        for (int i = 0; i < count; i++) {
            bodies.add(body(template.receive(queue)));
        }
        return bodies.toString();
    }

    private static String browse(String url, String queue) {
        return template(url).browse(queue, (session, browser) -> {
            var bodies = new StringJoiner(" ");
            Enumeration<?> messages = browser.getEnumeration();
            for (Object message : Collections.list(messages)) {
                bodies.add(body((Message) message));
            }
            return bodies.toString();
        });
    }

    /** Calls sendAndReceive three times. A listener replies in upper case to the temporary queue. */
    private static String request(String url, String queue, boolean transacted) throws Exception {
        SessionAwareMessageListener<Message> service =
            (request, session) -> reply(session, request, body(request).toUpperCase(Locale.ROOT));
        return withListener(url, queue, transacted, service, () -> {
            var replies = new StringJoiner(" ");
            for (String text : new String[] {"one", "two", "three"}) {
                replies.add(body(template(url).sendAndReceive(queue, session -> session.createTextMessage(text))));
            }
            return replies.toString();
        });
    }

    /**
     * Forwards messages with a transacted listener, which throws after forwarding the
     * message 0 in its first failures deliveries. It stops after the given number of
     * deliveries and returns "BODY:JMSXDeliveryCount" for each, sorted.
     */
    private static String forward(String url, String from, String to, int failures, int deliveries) throws Exception {
        var seen = new LinkedBlockingQueue<String>();
        SessionAwareMessageListener<Message> forwarder = (message, session) -> {
            try (MessageProducer producer = session.createProducer(session.createQueue(to))) {
                producer.send(session.createTextMessage(body(message)));
            }
            seen.add(body(message) + ":" + deliveryCount(message));
            if (body(message).equals("0") && deliveryCount(message) <= failures) {
                throw new ListenerFailure();
            }
        };
        return withListener(url, from, true, forwarder, () -> {
            var result = new ArrayList<String>();
            while (result.size() < deliveries) {
                String delivery = seen.poll(LIMIT, TimeUnit.MILLISECONDS);
                if (delivery == null) {
                    throw new JMSException("the listener received only " + result);
                }
                result.add(delivery);
            }
            Collections.sort(result);
            return String.join(" ", result);
        });
    }

    /** A transacted listener replies and throws, then replies to the redelivered request. Returns the first reply to arrive. */
    private static String replyAfterRollback(String url, String queue) throws Exception {
        SessionAwareMessageListener<Message> service = (request, session) -> {
            reply(session, request, "attempt " + deliveryCount(request));
            if (!request.getJMSRedelivered()) {
                throw new ListenerFailure();
            }
        };
        return withListener(url, queue, true, service,
            () -> body(template(url).sendAndReceive(queue, session -> session.createTextMessage("request"))));
    }

    /** Runs the action while a listener container consumes from the queue. Shutting down waits for the current transaction. */
    private static String withListener(String url, String queue, boolean transacted,
            SessionAwareMessageListener<Message> listener, Callable<String> action) throws Exception {
        var container = new DefaultMessageListenerContainer();
        container.setConnectionFactory(factory(url));
        container.setDestinationName(queue);
        container.setSessionTransacted(transacted);
        container.setMessageListener(listener);
        container.setErrorHandler(error -> System.err.println("listener on " + queue + ": " + error));
        container.afterPropertiesSet();
        container.start();
        try {
            return action.call();
        } finally {
            container.shutdown();
        }
    }

    private static void reply(Session session, Message request, String text) throws JMSException {
        try (MessageProducer producer = session.createProducer(request.getJMSReplyTo())) {
            producer.send(session.createTextMessage(text));
        }
    }

    private static int deliveryCount(Message message) throws JMSException {
        return message.getIntProperty("JMSXDeliveryCount");
    }
}
