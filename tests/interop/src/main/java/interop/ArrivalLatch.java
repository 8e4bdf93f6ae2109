package interop;

import java.net.URI;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.TimeUnit;

import jakarta.jms.JMSException;
import jakarta.jms.MessageConsumer;
import jakarta.jms.MessageProducer;
import jakarta.jms.Session;
import org.apache.qpid.jms.JmsConnectionListener;
import org.apache.qpid.jms.message.JmsInboundMessageDispatch;

/** Waits for a number of messages to arrive on a connection, including those that are only prefetched. */
final class ArrivalLatch implements JmsConnectionListener {
    private final CountDownLatch missing;

    ArrivalLatch(int count) {
        missing = new CountDownLatch(count);
    }

    void await() throws JMSException, InterruptedException {
        if (!missing.await(Client.LIMIT, TimeUnit.MILLISECONDS)) {
            throw new JMSException(missing.getCount() + " messages did not arrive");
        }
    }

    @Override
    public void onInboundMessage(JmsInboundMessageDispatch envelope) {
        missing.countDown();
    }

    @Override
    public void onConnectionEstablished(URI remote) {}

    @Override
    public void onConnectionFailure(Throwable error) {}

    @Override
    public void onConnectionInterrupted(URI remote) {}

    @Override
    public void onConnectionRestored(URI remote) {}

    @Override
    public void onSessionClosed(Session session, Throwable cause) {}

    @Override
    public void onConsumerClosed(MessageConsumer consumer, Throwable cause) {}

    @Override
    public void onProducerClosed(MessageProducer producer, Throwable cause) {}
}
