package joram;

import java.io.PrintStream;
import java.util.Collections;
import java.util.List;

import junit.framework.Test;
import junit.framework.TestCase;
import junit.framework.TestFailure;
import junit.framework.TestResult;
import junit.framework.TestSuite;

/**
 * Runs the JORAM suite against the router whose URL is the only argument. It prints
 * one line for each test: "CLASS.METHOD ok", or "CLASS.METHOD" and the exception.
 */
public final class Runner {
    private static final String PACKAGE = "org.objectweb.jtests.jms.conform.";
    private static final List<String> CLASSES = List.of(
        "connection.ConnectionTest",
        "connection.TopicConnectionTest",
        "message.MessageBodyTest",
        "message.MessageDefaultTest",
        "message.MessageTypeTest",
        "message.headers.MessageHeaderTest",
        "message.properties.JMSXPropertyTest",
        "message.properties.MessagePropertyConversionTest",
        "message.properties.MessagePropertyTest",
        "queue.QueueBrowserTest",
        "queue.TemporaryQueueTest",
        "selector.SelectorSyntaxTest",
        "selector.SelectorTest",
        "session.QueueSessionTest",
        "session.SessionTest",
        "session.TopicSessionTest",
        "session.UnifiedSessionTest",
        "topic.TemporaryTopicTest");

    private Runner() {}

    public static void main(String[] args) throws ClassNotFoundException {
        PrintStream results = System.out;
        System.setOut(System.err); // The suite prints messages of its own.
        int number = 0;
        for (String name : CLASSES) {
            Class<?> type = Class.forName(PACKAGE + name);
            for (Test test : Collections.list(new TestSuite(type).tests())) {
                RouterAdmin.configure(args[0], number++);
                results.println(type.getSimpleName() + "." + ((TestCase) test).getName() + " " + run(test));
            }
        }
        System.exit(0); // A failed test may leave a connection and its thread running.
    }

    private static String run(Test test) {
        var result = new TestResult();
        test.run(result);
        if (result.wasSuccessful()) {
            return "ok";
        }
        TestFailure failure = (result.errorCount() > 0 ? result.errors() : result.failures()).nextElement();
        System.err.println(test + ": " + failure.trace());
        return failure.thrownException().toString().replace('\n', ' ');
    }
}
