package interop;

import static interop.Client.LIMIT;
import static interop.Client.body;
import static interop.Client.factory;

import java.io.IOException;
import java.io.UncheckedIOException;
import java.net.URI;
import java.nio.charset.StandardCharsets;
import java.util.HashMap;
import java.util.LinkedHashSet;
import java.util.Map;
import java.util.StringJoiner;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.atomic.AtomicInteger;

import jakarta.jms.Connection;
import jakarta.jms.JMSException;
import jakarta.jms.MessageConsumer;
import jakarta.jms.MessageProducer;
import jakarta.jms.Session;
import org.apache.qpid.jms.JmsConnectionExtensions;

/** Qpid JMS commands for logins with tokens. Except for token-failover, the first argument names a connection. */
final class TokenCases {
    private record Login(Connection connection, CompletableFuture<JMSException> failure) {}

    private static final Map<String, Login> logins = new HashMap<>();

    private TokenCases() {}

    static Map<String, Commands.Command> commands() {
        return Map.of(
            "token-connect", a -> connect(a[0], a[1], a[2], a[3], a[4]),
            "token-exchange", a -> exchange(logins.get(a[0]).connection(), a[1], Integer.parseInt(a[2])),
            "token-renew", a -> renew(logins.get(a[0]).connection(), a[1]),
            "token-await-close", a -> logins.get(a[0]).failure().get(LIMIT, TimeUnit.MILLISECONDS),
            "token-failover", a -> failover(a[0], a[1], a[2], a[3]));
    }

    private static String connect(String name, String url, String mechanism, String user, String password) throws JMSException {
        String options = mechanism.equals("default") ? "" : "?amqp.saslMechanisms=" + mechanism;
        var login = new Login(factory(url + options).createConnection(user, password), new CompletableFuture<>());
        login.connection().setExceptionListener(login.failure()::complete);
        login.connection().start();
        logins.put(name, login);
        return "connected";
    }

    /** Sends numbered messages, receives as many, and returns their bodies. */
    private static String exchange(Connection connection, String queue, int count) throws JMSException {
        try (Session session = connection.createSession()) {
            MessageProducer producer = session.createProducer(session.createQueue(queue));
            for (int i = 0; i < count; i++) {
                producer.send(session.createTextMessage(String.valueOf(i)));
            }
            MessageConsumer consumer = session.createConsumer(session.createQueue(queue));
            var bodies = new StringJoiner(" ");
            for (int i = 0; i < count; i++) {
                bodies.add(body(consumer.receive(LIMIT)));
            }
            return bodies.toString();
        }
    }

    private static String renew(Connection connection, String token) throws JMSException {
        try (Session session = connection.createSession()) {
            session.createProducer(session.createQueue("$cbs")).send(session.createTextMessage(token));
        }
        return "renewed";
    }

    /**
     * Sends numbered messages until the third login, and then receives them. Returns "SENT: BODIES". Duplicates are omitted, because
     * the client resends a message that was in flight at a failover.
     */
    private static String failover(String url, String queue, String endpoint, String form) throws Exception {
        var fetches = new AtomicInteger();
        var factory = factory("failover:(" + url + "?amqp.saslMechanisms=XOAUTH2)?failover.maxReconnectAttempts=10");
        factory.setExtension(JmsConnectionExtensions.PASSWORD_OVERRIDE.toString(), (connection, uri) -> {
            fetches.incrementAndGet();
            return fetchToken(endpoint, form);
        });
        try (Connection connection = factory.createConnection("token", null)) {
            connection.start();
            Session session = connection.createSession();
            MessageProducer producer = session.createProducer(session.createQueue(queue));
            int sent = 0;
            for (long deadline = System.currentTimeMillis() + LIMIT; fetches.get() < 3; sent++) {
                if (System.currentTimeMillis() > deadline) {
                    throw new JMSException("only " + fetches + " logins within " + LIMIT + " ms");
                }
                producer.send(session.createTextMessage(String.valueOf(sent)));
                Thread.sleep(2); // bounds the number of messages
            }
            producer.send(session.createTextMessage("end"));
            MessageConsumer consumer = session.createConsumer(session.createQueue(queue));
            var bodies = new LinkedHashSet<String>();
            for (String body; !(body = body(consumer.receive(LIMIT))).equals("end"); ) {
                bodies.add(body);
            }
            return sent + ": " + String.join(" ", bodies);
        }
    }

    private static String fetchToken(String endpoint, String form) {
        try {
            var request = URI.create(endpoint).toURL().openConnection();
            request.setReadTimeout(LIMIT);
            request.setRequestProperty("Accept", "application/json");
            request.setDoOutput(true);
            request.getOutputStream().write(form.getBytes(StandardCharsets.UTF_8));
            try (var reply = request.getInputStream()) {
                return new String(reply.readAllBytes(), StandardCharsets.UTF_8).replaceFirst(".*\"access_token\":\"([^\"]+)\".*", "$1");
            }
        } catch (IOException e) {
            throw new UncheckedIOException(e);
        }
    }
}
