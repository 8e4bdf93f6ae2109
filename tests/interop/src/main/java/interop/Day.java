package interop;

import java.time.LocalTime;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;

import jakarta.jms.Connection;
import jakarta.jms.Destination;
import jakarta.jms.JMSException;
import jakarta.jms.Message;
import jakarta.jms.MessageConsumer;
import jakarta.jms.MessageProducer;
import jakarta.jms.Session;

/**
 * The Qpid JMS applications of tests/internal/day, which describes the events. They never resend a message. An application whose
 * connection, producer or consumer has ended notes an error and connects again.
 *
 * <pre>
 * day-send NAME ADDRESS KIND URLS BATCH MILLISECONDS   starts a sender that pauses for so long before each message
 * day-receive NAME ADDRESS KIND URLS BATCH             starts a consumer
 * day-stop                                             stops the senders
 * day-events                                           returns the new events, each as TIME:EVENT:NAME:NUMBER
 * </pre>
 *
 * KIND is "queue" or "topic". BATCH is the number of messages in a transaction, or 0 for none.
 */
final class Day {
    /** By default the pause between attempts doubles, so the library's luck would decide the length of an outage. */
    private static final String FAILOVER_OPTIONS = "?failover.maxReconnectDelay=100";
    private static final int RECONNECT_PAUSE = 100;
    private static final int RECEIVE_LIMIT = 1000;

    private final List<String> events = new ArrayList<>();
    private volatile boolean stopping;

    private Day() {}

    static Map<String, Commands.Command> commands() {
        var day = new Day();
        return Map.of(
            "day-send", a -> day.new Sender(a).start(),
            "day-receive", a -> day.new Consumer(a).start(),
            "day-stop", a -> day.stopping = true,
            "day-events", a -> day.takeEvents());
    }

    private synchronized String takeEvents() {
        String line = String.join(" ", events);
        events.clear();
        return line;
    }

    /** A message as an application has seen it. */
    private record Sighting(String event, int number) {}

    private abstract class Application {
        final String name, address, kind, urls;
        final int batch;

        Application(String[] a) {
            name = a[0];
            address = a[1];
            kind = a[2];
            urls = a[3];
            batch = Integer.parseInt(a[4]);
        }

        /** Returns when the application has finished, and throws an exception when it must connect again. */
        abstract void work(Session session, Destination destination) throws JMSException, InterruptedException;

        boolean isSubscriber() {
            return this instanceof Consumer && kind.equals("topic");
        }

        String start() {
            new Thread(this::run, name).start();
            return "started";
        }

        private void run() {
            try {
                while (!connectAndWork()) {
                    Thread.sleep(RECONNECT_PAUSE);
                }
            } catch (InterruptedException e) {
                Thread.currentThread().interrupt();
            }
            note("finished");
        }

        private boolean connectAndWork() throws InterruptedException {
            try (Connection connection = Client.factory("failover:(" + urls + ")" + FAILOVER_OPTIONS).createConnection()) {
                if (isSubscriber()) {
                    connection.setClientID(name);
                }
                connection.start();
                Session session = connection.createSession(batch > 0 ? Session.SESSION_TRANSACTED : Session.AUTO_ACKNOWLEDGE);
                work(session, kind.equals("topic") ? session.createTopic(address) : session.createQueue(address));
                return true;
            } catch (JMSException e) {
                fail("error", e);
                return false;
            }
        }

        /** Ends a unit of work, and notes its messages. If the commit fails, they get the event ifRolledBack instead of their own. */
        void finish(Session session, List<Sighting> work, String ifRolledBack) {
            try {
                if (batch > 0 && !work.isEmpty()) {
                    session.commit();
                }
                work.forEach(this::note);
                work.clear();
            } catch (JMSException e) {
                fail("failed-commit", e);
                rollBack(work, ifRolledBack);
            }
        }

        void rollBack(List<Sighting> work, String event) {
            work.forEach(m -> note(new Sighting(event, m.number())));
            work.clear();
        }

        void fail(String event, JMSException cause) {
            System.err.println(LocalTime.now() + " " + name + ": " + event + ": " + cause);
            note(event);
        }

        void note(String event) {
            note(new Sighting(event, 0));
        }

        void note(Sighting m) {
            synchronized (Day.this) {
                events.add(System.currentTimeMillis() + ":" + m.event() + ":" + name + ":" + m.number());
            }
        }
    }

    private final class Sender extends Application {
        private final int pause;
        private int last;

        Sender(String[] a) {
            super(a);
            pause = Integer.parseInt(a[5]);
        }

        @Override
        void work(Session session, Destination destination) throws JMSException, InterruptedException {
            MessageProducer producer = session.createProducer(destination);
            var work = new ArrayList<Sighting>();
            while (!stopping || !work.isEmpty()) {
                Thread.sleep(pause);
                last++;
                try {
                    producer.send(session.createTextMessage(String.valueOf(last)));
                    work.add(new Sighting("sent", last));
                } catch (jakarta.jms.IllegalStateException e) {
                    rollBack(work, "undone");
                    throw e;
                } catch (JMSException e) {
                    fail("failed-send", e);
                }
                if (work.size() >= batch || stopping) {
                    finish(session, work, "undone");
                }
            }
        }
    }

    private final class Consumer extends Application {
        Consumer(String[] a) {
            super(a);
        }

        @Override
        void work(Session session, Destination destination) throws JMSException {
            var work = new ArrayList<Sighting>();
            MessageConsumer consumer = isSubscriber()
                ? session.createDurableConsumer(session.createTopic(address), name)
                : session.createConsumer(destination);
            note("ready");
            try {
                while (true) {
                    Message m = consumer.receive(RECEIVE_LIMIT);
                    if (m != null) {
                        work.add(new Sighting(m.getJMSRedelivered() ? "marked" : "got", Integer.parseInt(Client.body(m))));
                    }
                    if (m == null || work.size() >= batch) {
                        finish(session, work, "returned");
                    }
                }
            } finally {
                rollBack(work, "returned");
            }
        }
    }
}
