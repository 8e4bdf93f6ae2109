package interop;

import static interop.Client.LIMIT;
import static interop.Client.body;
import static interop.Client.factory;

import java.util.BitSet;
import java.util.Map;
import java.util.TreeMap;

import jakarta.jms.Connection;
import jakarta.jms.JMSException;
import jakarta.jms.Message;
import jakarta.jms.MessageConsumer;
import jakarta.jms.MessageProducer;
import jakarta.jms.Session;
import jakarta.jms.TransactionRolledBackException;
import org.apache.qpid.jms.JmsOperationTimedOutException;

/**
 * Moves numbered messages between two queues in transactions, in a background thread.
 * It uses one connection, session, consumer and producer, and never recreates them.
 * It continues after a failed commit; any other exception ends the move.
 *
 * <p>Progress is the number of distinct messages received. When it reaches the limit
 * that the test has set, the mover waits with its transaction open. A fault that the
 * test injects before raising the limit therefore always interrupts the move.
 */
final class Mover {
    private static final int BATCH = 10;
    private static final int IDLE_MILLIS = 200; // A partial batch is committed after this long without a message.

    private enum Result { COMMITTED, ROLLED_BACK, IN_DOUBT }

    private Thread thread;

    // The remaining fields are guarded by this.
    private final BitSet received = new BitSet();
    private final BitSet possiblyMoved = new BitSet(); // part of a commit that was not reported as rolled back
    private final Map<Result, Integer> commits = new TreeMap<>();
    private int limit;
    private boolean stopping;
    private Exception failure;

    private Mover() {}

    static Map<String, Commands.Command> commands() {
        var mover = new Mover();
        return Map.of(
            "mover-start", a -> mover.start(a[0], a[1], a[2]),
            "mover-advance", a -> mover.advance(Integer.parseInt(a[0]), Integer.parseInt(a[1])),
            "mover-stop", a -> mover.stop());
    }

    private String start(String url, String from, String to) {
        thread = new Thread(() -> {
            try (Connection connection = factory(url).createConnection()) {
                connection.start();
                move(connection.createSession(Session.SESSION_TRANSACTED), from, to);
            } catch (JMSException | InterruptedException | RuntimeException e) {
                fail(e);
            }
        }, "mover");
        thread.start();
        return "started";
    }

    /** Sets the limit and returns once progress has reached the target. */
    private synchronized int advance(int target, int newLimit) throws Exception {
        limit = newLimit;
        notifyAll();
        long deadline = System.currentTimeMillis() + 2L * LIMIT; // The mover's own timeouts are more informative.
        while (failure == null && received.cardinality() < target) {
            long remaining = deadline - System.currentTimeMillis();
            if (remaining <= 0) {
                throw new JMSException("received " + received.cardinality() + " messages, want " + target + "; commits: " + commits);
            }
            wait(remaining);
        }
        if (failure != null) {
            throw failure;
        }
        return received.cardinality();
    }

    /** Ends the move, which must be complete, and returns the number of commits by result. */
    private String stop() throws Exception {
        synchronized (this) {
            stopping = true;
            notifyAll();
        }
        thread.join();
        synchronized (this) {
            if (failure != null) {
                throw failure;
            }
            received.andNot(possiblyMoved);
            if (!received.isEmpty()) {
                throw new JMSException("messages " + received + " left the queue, but all their commits reported a rollback");
            }
            return commits.toString();
        }
    }

    private void move(Session session, String from, String to) throws JMSException, InterruptedException {
        MessageConsumer consumer = session.createConsumer(session.createQueue(from));
        MessageProducer producer = session.createProducer(session.createQueue(to));
        while (!isStopping()) {
            var batch = new BitSet();
            for (int i = 0; i < BATCH; i++) {
                Message message = consumer.receive(IDLE_MILLIS);
                if (message == null) {
                    break;
                }
                producer.send(session.createTextMessage(body(message)));
                batch.set(Integer.parseInt(body(message)));
            }
            if (!batch.isEmpty()) {
                recordProgress(batch);
                recordCommit(batch, commit(session));
            }
        }
    }

    private static Result commit(Session session) throws JMSException {
        try {
            session.commit();
            return Result.COMMITTED;
        } catch (JmsOperationTimedOutException e) {
            throw e; // The router must answer every commit.
        } catch (JMSException e) {
            System.err.println("commit: " + e);
            return e instanceof TransactionRolledBackException ? Result.ROLLED_BACK : Result.IN_DOUBT;
        }
    }

    /** Counts the batch as received, and waits while progress is at the limit. */
    private synchronized void recordProgress(BitSet batch) throws InterruptedException {
        received.or(batch);
        notifyAll();
        while (!stopping && received.cardinality() >= limit) {
            wait();
        }
    }

    private synchronized void recordCommit(BitSet batch, Result result) {
        commits.merge(result, 1, Integer::sum);
        if (result != Result.ROLLED_BACK) {
            possiblyMoved.or(batch);
        }
    }

    private synchronized boolean isStopping() {
        return stopping;
    }

    private synchronized void fail(Exception e) {
        failure = e;
        notifyAll();
    }
}
