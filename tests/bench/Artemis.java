import java.io.File;

import org.apache.activemq.artemis.core.config.impl.ConfigurationImpl;
import org.apache.activemq.artemis.core.server.JournalType;
import org.apache.activemq.artemis.core.server.embedded.EmbeddedActiveMQ;
import org.apache.activemq.artemis.core.settings.impl.AddressSettings;

/** Artemis with AMQP 1.0 and a synced NIO journal: Artemis.java PORT FOLDER JOURNAL_BUFFER_TIMEOUT_NS. */
class Artemis {
    public static void main(String[] args) throws Exception {
        var config = new ConfigurationImpl()
            .setSecurityEnabled(false)
            .setMaxDiskUsage(-1)
            .setJournalType(JournalType.NIO)
            .setJournalBufferTimeout_NIO(Integer.parseInt(args[2]))
            .addAddressSetting("#", new AddressSettings().setAutoDeleteQueues(false).setAutoDeleteAddresses(false))
            .addAcceptorConfiguration("amqp", "tcp://127.0.0.1:" + args[0] + "?protocols=AMQP;anycastPrefix=queue://");
        config.setBrokerInstance(new File(args[1]));
        new EmbeddedActiveMQ().setConfiguration(config).start();
        Thread.currentThread().join();
    }
}
