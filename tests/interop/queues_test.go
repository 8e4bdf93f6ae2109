//go:build interop

package interop

import (
	"strings"
	"testing"
)

// Qpid JMS gets full queue semantics from queues on another router. The commands are in QueueCases.java and Client.java.
func TestQpidJMSQueues(t *testing.T) {
	t.Parallel()
	runQueueCases(t, []queueCase{
		{name: "transacted JMSContext sends to a template queue", run: func(c queueClient) {
			c.do("context-transactions", c.templated, 50)
			c.waitDepth(c.templated, 50)
			c.do("receive", c.templated, 50, "auto")
		}},
		{name: "commit with an oversized message stores nothing", attributes: []string{"maxSize: 10000"}, run: func(c queueClient) {
			if got := c.do("commit-oversized", c.queue, 20000); !strings.Contains(got, "TransactionRolledBackException") || !strings.Contains(got, "amqp:transaction:rollback") {
				c.Errorf("commit: %s, want a TransactionRolledBackException with amqp:transaction:rollback", got)
			}
			c.expect("0", "spring-browse", c.queue) // from the session's next transaction
		}},
		{name: "orderly close does not count prefetched messages as delivered", run: func(c queueClient) {
			c.do("send", c.queue, 5, "auto")
			c.expect("0:1 1:1", "delivery-counts", c.queue, 2, 3)
			c.expect("0:2 1:2 2:1 3:1 4:1", "delivery-counts", c.queue, 5, 0)
		}},
		{name: "setDeliveryDelay", run: func(c queueClient) {
			c.expect("plain soon | early: false", "delivery-delay", "queue", c.queue)
			c.waitDepth(c.queue, 1)
		}},
		{name: "JMSXGroupID", run: func(c queueClient) {
			c.expect("a1 a2 | b1 b2 b3 | a3 a4", "groups", c.queue)
		}},
		// By default Qpid JMS discards a message whose expiry time has passed.
		{name: "expiry queue is readable with default settings", run: func(c queueClient) {
			c.do("send-expiring", c.queue, 1)
			c.waitDepth(c.expired, 1)
			c.do("receive", c.expired, 1, "auto")
			c.waitDepth(c.queue, 0)
		}},
	})
}
