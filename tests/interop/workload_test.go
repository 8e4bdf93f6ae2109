//go:build interop

package interop

import (
	"fmt"
	"strings"
	"sync"
	"testing"
	"time"

	"qdrouter/tests/internal/rig"
)

const (
	backlog = 60 // unsettled messages that each consumer holds, at least, when an event starts
	reserve = 10 // messages of the backlog that stay unsettled until the event is over
)

// A workload is two streams of each library, one with a named and one with an anonymous sender. All clients connect to one access
// router.
type workload struct {
	streams []*stream
	access  *rig.Router // nil before start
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

// start starts the clients. It waits until each consumer has acknowledged some messages and holds a backlog of unsettled ones.
func (w *workload) start(t *testing.T, access *rig.Router) {
	t.Helper()
	w.access = access
	for _, s := range w.streams {
		waitAdvertised(t, access, s.queue)
	}
	for _, s := range w.streams {
		s.consumer = s.library.startConsumer(t, access.URL(t), s.queue)
		s.sender = s.library.startSender(t, access.URL(t), s.queue, s.kind)
	}
	w.acknowledge(t)
	w.waitUnsettled(t, "out", backlog)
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
		s.waitSender(t, func(p progress) bool { return p.completed >= targets[i] })
	}
}

// acknowledge lets each consumer process a few messages, and waits until it has done so or has failed.
func (w *workload) acknowledge(t *testing.T) {
	t.Helper()
	const messages = 5
	for _, s := range w.streams {
		s.allow(t, messages)
	}
	for _, s := range w.streams {
		s.waitConsumer(t, func(processed int) bool { return processed == s.limit })
	}
}

// acknowledgeDuring lets the consumers process messages at a steady rate while event runs. It is for an outage that ends by itself,
// too soon for the test to act in it. Each consumer keeps its reserve.
func (w *workload) acknowledgeDuring(t *testing.T, event func()) {
	t.Helper()
	const workPerMessage = 10 * time.Millisecond
	ticker := time.NewTicker(workPerMessage)
	defer ticker.Stop()
	done := make(chan struct{})
	var running sync.WaitGroup
	defer running.Wait()
	defer close(done)
	running.Go(func() {
		for {
			for _, s := range w.streams {
				p, _ := s.sender.status() // finish reports a failure
				if p.completed-s.limit > reserve {
					s.allow(t, 1)
				}
			}
			select {
			case <-ticker.C:
			case <-done:
				return
			}
		}
	})
	event()
}

// killInFlight kills a router on the path to the queues, at a moment when every sender has a message in flight and every consumer an
// acknowledgement. It first suspends the router, so that neither can pass. The consumers acknowledge more messages after the kill.
func (w *workload) killInFlight(t *testing.T, r *rig.Router) {
	t.Helper()
	r.Pause(t)
	kill := sync.OnceFunc(r.Kill)
	defer kill() // a suspended router would ignore the SIGTERM at the end of a failed test
	w.waitUnsettled(t, "in", 1)
	w.acknowledge(t)
	kill()
	w.acknowledge(t)
}

// waitUnsettled waits until the access router has at least count unsettled deliveries on the link of every sender (direction "in")
// or of every consumer ("out").
func (w *workload) waitUnsettled(t *testing.T, direction string, count int64) {
	t.Helper()
	// Only the connection's role tells a client's link from a broker link. The queries below use new connections, which do not count.
	isClient := map[string]bool{} // by connection id
	for _, conn := range w.access.Query(t, "connection", "identity", "role") {
		isClient[fmt.Sprint(conn["identity"])] = conn["role"] == "normal"
	}
	var links int
	rig.Eventually(t, patience, func() bool {
		links = 0
		for _, link := range w.access.Query(t, "router.link", "connectionId", "linkDir", "unsettledCount") {
			if isClient[fmt.Sprint(link["connectionId"])] && link["linkDir"] == direction && rig.Number(link["unsettledCount"]) >= count {
				links++
			}
		}
		return links == len(w.streams)
	}, func() string {
		return fmt.Sprintf("%d links of direction %s have %d or more unsettled deliveries, want %d", links, direction, count, len(w.streams))
	})
}

// finish stops the senders, lets the consumers empty the queues at host, and checks each stream.
func (w *workload) finish(t *testing.T, host *rig.Router) {
	t.Helper()
	const unlimited = 1e9
	for _, s := range w.streams {
		s.sender.stop(t)
		s.allow(t, unlimited)
	}
	for _, s := range w.streams {
		s.check(t, host)
	}
}
