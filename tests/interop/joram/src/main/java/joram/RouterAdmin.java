package joram;

import java.util.Hashtable;

import javax.naming.Context;
import javax.naming.InitialContext;
import javax.naming.NamingException;

import org.apache.qpid.jms.jndi.JmsInitialContextFactory;
import org.objectweb.jtests.jms.admin.Admin;
import org.objectweb.jtests.jms.framework.TestConfig;

/**
 * Binds the JNDI names that a JORAM test asks for to a running router. It creates
 * nothing there: the queue NAME is the address "queue.NUMBER.NAME" and the topic
 * NAME is "topic.NUMBER.NAME", where NUMBER identifies the test. Messages that one
 * test leaves behind therefore cannot affect another.
 */
public final class RouterAdmin implements Admin {
    // The suite instantiates this class by reflection, so its settings are static.
    private static String url;
    private static int testNumber;

    private final Hashtable<String, String> bindings = new Hashtable<>();

    /** Sets the router and the test number for the next test. */
    static void configure(String routerUrl, int number) {
        url = routerUrl + "?jms.sendTimeout=" + TestConfig.TIMEOUT + "&jms.requestTimeout=" + TestConfig.TIMEOUT;
        testNumber = number;
    }

    @Override
    public String getName() {
        return "qdrouter";
    }

    @Override
    public Context createContext() throws NamingException {
        var environment = new Hashtable<>(bindings);
        environment.put(Context.INITIAL_CONTEXT_FACTORY, JmsInitialContextFactory.class.getName());
        return new InitialContext(environment);
    }

    @Override
    public void createConnectionFactory(String name) {
        bindings.put("connectionfactory." + name, url);
    }

    @Override
    public void createQueueConnectionFactory(String name) {
        createConnectionFactory(name);
    }

    @Override
    public void createTopicConnectionFactory(String name) {
        createConnectionFactory(name);
    }

    @Override
    public void createQueue(String name) {
        bindings.put("queue." + name, "queue." + testNumber + "." + name);
    }

    @Override
    public void createTopic(String name) {
        bindings.put("topic." + name, "topic." + testNumber + "." + name);
    }

    // Each test gets a new instance, and the Go test owns the routers, so the remaining methods have nothing to do.

    @Override
    public void deleteConnectionFactory(String name) {}

    @Override
    public void deleteQueueConnectionFactory(String name) {}

    @Override
    public void deleteTopicConnectionFactory(String name) {}

    @Override
    public void deleteQueue(String name) {}

    @Override
    public void deleteTopic(String name) {}

    @Override
    public void startServer() {}

    @Override
    public void stopServer() {}

    @Override
    public void start() {}

    @Override
    public void stop() {}
}
