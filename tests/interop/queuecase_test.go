//go:build interop

package interop

import (
	"fmt"
	"strings"
	"testing"

	"qdrouter/tests/internal/rig"
)

// A queueCase is a test of a Java client against a queue on another router.
type queueCase struct {
	name       string
	attributes []string // added to the queue's section
	run        func(c queueClient)
}

// A queueClient runs the commands of Client.java for one queueCase.
type queueClient struct {
	*testing.T
	jms  *rig.Process
	host *rig.Router
	url  string

	// The case's own queues. Dead letters of queue go to deadLetters and its expired messages to expired.
	// The queue named templated does not exist until a client uses it, nor does the topic.
	queue, output, deadLetters, expired, templated, topic string
}

// runQueueCases runs the cases in turn, with one Java process and one pair of routers.
func runQueueCases(t *testing.T, cases []queueCase) {
	clients := make([]queueClient, len(cases))
	conf := section("queueTemplate", "prefix: templated")
	for i, test := range cases {
		name := fmt.Sprint("queue.", i)
		c := queueClient{queue: name, output: name + ".output", deadLetters: name + ".dead", expired: name + ".expired",
			templated: fmt.Sprint("templated.", i), topic: fmt.Sprint("topic.", i)}
		attributes := []string{"name: " + c.queue, "deadLetterAddress: " + c.deadLetters, "expiryAddress: " + c.expired}
		conf += section("queue", append(attributes, test.attributes...)...)
		for _, other := range []string{c.output, c.deadLetters, c.expired} {
			conf += section("queue", "name: "+other)
		}
		clients[i] = c
	}
	host, access := startQueueNetwork(t, conf)
	jms := rig.StartJMS(t)
	for i, test := range cases {
		t.Run(test.name, func(t *testing.T) {
			c := clients[i]
			c.T, c.jms, c.host, c.url = t, jms, host, access.URL(t)
			test.run(c)
		})
	}
}

// do runs a command and returns its answer.
func (c queueClient) do(command string, args ...any) string {
	c.Helper()
	return c.jms.Must(c, command, append([]any{c.url}, args...)...)
}

// expect runs a command and checks its answer.
func (c queueClient) expect(want, command string, args ...any) {
	c.Helper()
	if got := c.do(command, args...); got != want {
		c.Fatalf("%s %v = %q, want %q", command, args, got, want)
	}
}

// waitDepth waits until a queue has exactly the given number of messages.
func (c queueClient) waitDepth(queue string, want int) {
	c.Helper()
	var got int
	rig.Eventually(c, patience, func() bool {
		got = queueDepth(c.T, c.host, queue)
		return got == want
	}, func() string { return fmt.Sprintf("%s has %d messages, want %d", queue, got, want) })
}

// sequence returns the numbers 0 to n-1, separated by spaces.
func sequence(n int) string {
	numbers := make([]string, n)
	for i := range numbers {
		numbers[i] = fmt.Sprint(i)
	}
	return strings.Join(numbers, " ")
}
