//go:build interop

package interop

import (
	"fmt"
	"strconv"
	"strings"
	"testing"

	"github.com/Azure/go-amqp"

	"qdrouter/tests/internal/rig"
)

// A workload is a named and an anonymous sender of each library, all connected to one access router.
type workload struct {
	streams []*stream
	access  *rig.Router // nil before start
}

// A stream is one sender and the queue that only it sends to.
type stream struct {
	library library
	kind    linkKind
	queue   string
	sender  sender // nil before start
}

// newWorkload returns a workload whose queue names start with prefix.
func newWorkload(prefix string, libraries []library) *workload {
	w := &workload{}
	for _, l := range libraries {
		for _, kind := range []linkKind{named, anonymous} {
			w.streams = append(w.streams, &stream{library: l, kind: kind, queue: fmt.Sprintf("%s.%s.%s", prefix, l.name, kind)})
		}
	}
	return w
}

// queueSections returns the configuration of the workload's queues.
func (w *workload) queueSections() string {
	var conf strings.Builder
	for _, s := range w.streams {
		conf.WriteString(section("queue", "name: "+s.queue))
	}
	return conf.String()
}

// start starts the senders, and waits until each has completed some sends.
func (w *workload) start(t *testing.T, access *rig.Router) {
	t.Helper()
	w.access = access
	for _, s := range w.streams {
		waitAdvertised(t, access, s.queue)
	}
	for _, s := range w.streams {
		s.sender = s.library.startSender(t, access.URL(t), s.queue, s.kind)
	}
	w.advance(t)
}

// advance waits until every sender has failed, or has completed sends that it started after the call.
func (w *workload) advance(t *testing.T) {
	t.Helper()
	const sends = 20
	targets := make([]int, len(w.streams))
	for i, s := range w.streams {
		p, _ := s.sender.status() // finish reports a failure
		targets[i] = p.sent + sends
	}
	for i, s := range w.streams {
		s.wait(t, func(p progress) bool { return p.completed >= targets[i] })
	}
}

// killInFlight kills a router on the path to the queues, at a moment when every sender has a message in flight. It first suspends the
// router, so that no outcome can return while it waits for that moment.
func (w *workload) killInFlight(t *testing.T, r *rig.Router) {
	t.Helper()
	r.Pause(t)
	defer r.Kill()
	var waiting int
	rig.Eventually(t, patience, func() bool {
		waiting = 0
		for _, link := range w.access.Query(t, "router.link", "linkType", "linkDir", "owningAddr", "unsettledCount") {
			management := strings.Contains(fmt.Sprint(link["owningAddr"]), "$management")
			if link["linkType"] == "endpoint" && link["linkDir"] == "in" && !management && rig.Number(link["unsettledCount"]) > 0 {
				waiting++
			}
		}
		return waiting == len(w.streams)
	}, func() string {
		return fmt.Sprintf("%d senders have a message in flight, want %d", waiting, len(w.streams))
	})
}

// finish stops the senders. It checks that every send succeeded, and that each queue has its sender's messages once and in order.
func (w *workload) finish(t *testing.T) {
	t.Helper()
	for _, s := range w.streams {
		s.sender.stop(t)
	}
	for _, s := range w.streams {
		s.wait(t, func(p progress) bool { return p.completed == p.sent })
		p, err := s.sender.status()
		if err != nil {
			t.Errorf("%s: a send failed: %v", s.queue, err)
			continue
		}
		if got, want := ranges(readQueue(t, w.access.URL(t), s.queue)), fmt.Sprint("1-", p.sent); got != want {
			t.Errorf("%s has the messages %.200s, want %s", s.queue, got, want)
		}
	}
}

// wait waits until the sender has failed or its progress satisfies done.
func (s *stream) wait(t *testing.T, done func(progress) bool) {
	t.Helper()
	var p progress
	rig.Eventually(t, patience, func() bool {
		var err error
		p, err = s.sender.status()
		return err != nil || done(p)
	}, func() string { return fmt.Sprintf("the sender to %s is blocked at %+v", s.queue, p) })
}

// readQueue consumes a queue and returns the numbers of its messages. It marks the end by sending the number 0, which no sender uses.
func readQueue(t *testing.T, url, queue string) (numbers []int) {
	t.Helper()
	rig.SendAccepted(t, url, queue, 1)
	session, ctx := rig.Dial(t, url, nil)
	receiver, err := session.NewReceiver(ctx, queue,
		&amqp.ReceiverOptions{Credit: 1000, RequestedSenderSettleMode: amqp.SenderSettleModeSettled.Ptr()})
	if err != nil {
		t.Fatal(err)
	}
	for {
		message, err := receiver.Receive(ctx, nil)
		if err != nil {
			t.Fatalf("%s, after %d messages: %v", queue, len(numbers), err)
		}
		number, err := strconv.Atoi(fmt.Sprint(message.Value))
		if err != nil {
			t.Fatalf("%s: %v", queue, err)
		}
		if number == 0 {
			return numbers
		}
		numbers = append(numbers, number)
	}
}

// ranges formats numbers as runs of consecutive values, such as "1-40 40-52 60-60".
func ranges(numbers []int) string {
	var runs []string
	first := 0
	for i, number := range numbers {
		if i+1 == len(numbers) || numbers[i+1] != number+1 {
			runs = append(runs, fmt.Sprintf("%d-%d", numbers[first], number))
			first = i + 1
		}
	}
	return strings.Join(runs, " ")
}
