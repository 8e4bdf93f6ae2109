package interop;

import jakarta.jms.JMSContext;
import jakarta.jms.JMSSecurityRuntimeException;
import org.apache.qpid.jms.JmsConnectionFactory;

/** The application of the deployment tests. Its arguments are a URL, a user and a password. It prints what it observes. */
public final class TransactedContext {
    private TransactedContext() {}

    public static void main(String[] args) {
        try (var context = new JmsConnectionFactory(args[0]).createContext(args[1], args[2], JMSContext.SESSION_TRANSACTED)) {
            var orders = context.createQueue("orders");
            context.createProducer().send(orders, "rolled back");
            context.rollback();
            context.createProducer().send(orders, "committed");
            context.commit();
            System.out.println(context.createConsumer(orders).receiveBody(String.class, 60_000));
            context.commit();
            try {
                context.createConsumer(context.createQueue("payroll"));
            } catch (JMSSecurityRuntimeException e) {
                System.out.println("payroll refused");
            }
        }
    }
}
