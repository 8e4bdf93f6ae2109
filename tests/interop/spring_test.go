//go:build interop

package interop

import "testing"

// Spring's JmsTemplate works with plain queues on another router. The commands are in SpringCases.java.
func TestSpringJmsTemplate(t *testing.T) {
	t.Parallel()
	runQueueCases(t, []queueCase{
		// Each receive prefetches all remaining messages and releases them when it closes its connection.
		{name: "prefetched messages are not dead-lettered", attributes: []string{"maxDeliveryAttempts: 3"}, run: func(c queueClient) {
			c.do("spring-send", c.queue, 20)
			c.expect(sequence(20), "spring-receive", c.queue, 20)
			c.waitDepth(c.queue, 0)
			c.waitDepth(c.deadLetters, 0)
		}},
		{name: "receiveSelected leaves the other messages", run: func(c queueClient) {
			c.do("spring-send", c.queue, 5)
			c.expect("3", "spring-select", c.queue, 3)
			c.expect("1", "spring-select", c.queue, 1)
			c.expect("0 2 4", "spring-receive", c.queue, 3)
			c.waitDepth(c.queue, 0)
		}},
		{name: "browse does not consume", run: func(c queueClient) {
			c.do("spring-send", c.queue, 10)
			c.expect(sequence(10), "spring-browse", c.queue)
			c.expect(sequence(10), "spring-browse", c.queue)
			c.waitDepth(c.queue, 10)
		}},
		{name: "sendAndReceive", run: func(c queueClient) {
			c.expect("ONE TWO THREE", "spring-request", c.queue, false)
			c.waitDepth(c.queue, 0)
		}},
	})
}

// A transacted DefaultMessageListenerContainer works with plain queues on another router.
func TestSpringTransactedListener(t *testing.T) {
	t.Parallel()
	runQueueCases(t, []queueCase{
		{name: "commit", run: func(c queueClient) {
			c.do("spring-send", c.queue, 3)
			c.expect("0:1 1:1 2:1", "spring-forward", c.queue, c.output, 0, 3)
			c.waitDepth(c.queue, 0)
			c.expect("0 1 2", "spring-browse", c.output)
		}},
		{name: "rollback redelivers and discards the send", run: func(c queueClient) {
			c.do("spring-send", c.queue, 1)
			c.expect("0:1 0:2 0:3", "spring-forward", c.queue, c.output, 2, 3)
			c.waitDepth(c.queue, 0)
			c.expect("0", "spring-browse", c.output)
		}},
		{name: "poison message is dead-lettered", attributes: []string{"maxDeliveryAttempts: 3"}, run: func(c queueClient) {
			c.do("spring-send", c.queue, 3)
			c.expect("0:1 0:2 0:3 1:1 2:1", "spring-forward", c.queue, c.output, 100, 5)
			c.waitDepth(c.queue, 0)
			c.expect("1 2", "spring-browse", c.output)
			c.expect("0", "spring-receive", c.deadLetters, 1)
		}},
		{name: "reply to a temporary queue", run: func(c queueClient) {
			c.expect("ONE TWO THREE", "spring-request", c.queue, true)
			c.waitDepth(c.queue, 0)
		}},
		{name: "rolled back reply is not delivered", run: func(c queueClient) {
			c.expect("attempt 2", "spring-reply-rollback", c.queue)
			c.waitDepth(c.queue, 0)
		}},
	})
}
