package interop;

import java.util.ArrayList;
import java.util.List;
import java.util.Map;

import jakarta.jms.Connection;
import jakarta.jms.DeliveryMode;
import jakarta.jms.JMSException;
import jakarta.jms.Message;
import jakarta.jms.MessageConsumer;
import jakarta.jms.MessageProducer;
import jakarta.jms.Session;
import jakarta.jms.TransactionRolledBackException;

/** The Qpid JMS applications of sigterm_test.go, which describes the commands and the events. */
final class Roaming {
    private static final int BATCH = 5;
    private static final int PAUSE = 20;

    private final List<String> events = new ArrayList<>();
    private volatile boolean stopping;

    private Roaming() {}

    static Map<String, Commands.Command> commands() {
        var roaming = new Roaming();
        return Map.of(
            "roaming-start", roaming::start,
            "roaming-events", a -> roaming.takeEvents(),
            "roaming-stop", a -> roaming.stopping = true);
    }

    private String start(String[] a) throws JMSException {
        String name = a[0], mode = a[1], queue = a[2];
        String url = "failover:(" + a[3] + ")";
        if (url.contains("amqps:")) {
            url += "?failover.nested.transport.trustAll=true";
        }
        boolean transacted = mode.equals("transacted");
        String[] stages = transacted ? new String[] {null, queue, queue + ".moved", null} : new String[] {null, queue, null};
        for (int i = 1; i < stages.length; i++) {
            Connection connection = Client.factory(url).createConnection(a[4], a[5]);
            connection.setExceptionListener(e -> fail(name, e));
            connection.start();
            Session session = connection.createSession(transacted ? Session.SESSION_TRANSACTED : Session.AUTO_ACKNOWLEDGE);
            MessageConsumer in = stages[i - 1] == null ? null : session.createConsumer(session.createQueue(stages[i - 1]));
            MessageProducer out = stages[i] == null ? null : session.createProducer(session.createQueue(stages[i]));
            if (out != null && mode.equals("nonpersistent")) {
                out.setDeliveryMode(DeliveryMode.NON_PERSISTENT);
            }
            new Thread(() -> run(name, session, transacted, in, out)).start();
        }
        return "started";
    }

    /** Produces, moves or consumes messages. Its only recovery is to believe a reported rollback. */
    private void run(String name, Session session, boolean transacted, MessageConsumer in, MessageProducer out) {
        for (int n = 0; in != null || !stopping;) {
            var work = new ArrayList<String>();
            try {
                while (work.size() < (transacted ? BATCH : 1)) {
                    if (in == null) {
                        Thread.sleep(PAUSE);
                        work.add("sent:" + name + "/" + ++n);
                        out.send(session.createTextMessage(name + "/" + n));
                        continue;
                    }
                    Message m = transacted ? in.receive(300) : in.receive();
                    if (m == null) {
                        break;
                    }
                    work.add((out != null ? "moved:" : m.getJMSRedelivered() ? "marked:" : "got:") + Client.body(m));
                    if (out != null) {
                        out.send(session.createTextMessage(Client.body(m)));
                    }
                }
                if (transacted && !work.isEmpty()) {
                    session.commit();
                }
                work.forEach(this::note);
            } catch (TransactionRolledBackException e) {
                work.stream().filter(w -> in == null).forEach(w -> note(w.replace("sent:", "undone:")));
            } catch (JMSException | InterruptedException e) {
                fail(name, e);
                if (e instanceof jakarta.jms.IllegalStateException) {
                    return;
                }
            }
        }
    }

    private void fail(String name, Exception e) {
        note("error:" + name + "/" + e.toString().replaceAll("\\s", "_"));
    }

    private synchronized void note(String event) {
        events.add(event);
    }

    private synchronized String takeEvents() {
        String line = "events " + String.join(" ", events);
        events.clear();
        return line;
    }
}
