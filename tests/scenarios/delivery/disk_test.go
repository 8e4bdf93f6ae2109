package delivery

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"qdrouter/amqp"
	. "qdrouter/tests/internal/client"
	. "qdrouter/tests/internal/testbed"
)

// fillDisk makes the router's store count as full, by moving its file, until free is called.
func fillDisk(t *Simulation, r *Router) (free func()) {
	file := filepath.Join(r.Process.(*SimProcess).Data, "queues.db")
	rename := func(from, to string) {
		if err := os.Rename(from, to); err != nil {
			t.Fatal(err)
		}
	}
	rename(file, file+".moved")
	return func() { rename(file+".moved", file) }
}

// sendSteadily sends 20 durable messages a second.
func sendSteadily(l *Sender, bodies []string) (sent []*Delivery) {
	for _, body := range bodies {
		sent = append(sent, l.Buffer(Durable(body)))
		time.Sleep(50 * time.Millisecond)
	}
	return sent
}

// A sender that is never quiet keeps its credit when the disk becomes full (QUEUE 3.15).
func TestSteadySenderWaitsAtAFullDisk(t *testing.T) {
	subscription := Section("subscription", Attributes{"name": "t::s"})
	for to, from := range map[string]string{"q": "q", "t": "t::s", "ring": "ring"} {
		for _, kind := range []SenderKind{Named, Anonymous} {
			Simulated(t, fmt.Sprint(to, "/", kind), func(t *Simulation) {
				ring := Section("queue", Attributes{"name": "ring", "limitPolicy": "ring", "maxCount": 10_000})
				r := Standalone(t, StoreSection(t), QueueSection("q"), TopicSection("t"), subscription, ring)
				Start(r)
				l := r.Connect(t).Sender(kind, to)
				l.Put(Durable("0"))
				free := fillDisk(t, r)
				last := sendSteadily(l, Numbers(1, 100))[98]
				if l.Within(10*time.Second, last.Answered) {
					t.Fatalf("at a full disk, a message has the outcome %v", last.Outcome())
				}
				free()
				last.ExpectOutcome(amqp.CodeAccepted)
				r.ExpectQueued(from, Numbers(0, 100)...)
			})
		}
	}
}

// QUEUE 14.11.
func TestForwardingPassesMessagesThatWaitForTheDisk(t *testing.T) {
	Simulated(t, "topic", func(t *Simulation) {
		r := Standalone(t, StoreSection(t), QueueSection("outbox"), TopicSection("t"), Section("subscription", Attributes{"name": "t::s"}))
		Start(r)
		r.Publish("outbox", Numbers(0, 5)...)
		l := r.Connect(t).Sender(Named, "t")
		free := fillDisk(t, r)
		sent := sendSteadily(l, Numbers(5, 105))
		time.Sleep(time.Second)
		stored := slices.IndexFunc(sent, func(d *Delivery) bool { return !d.Answered() })
		r.Agent(t).ChangeQueue("outbox", "forwardTo", "t")
		time.Sleep(time.Minute)
		r.ExpectQueued("t::s", append(Numbers(5, 5+stored), Numbers(0, 5)...)...)
		free()
		r.ExpectQueued("t::s", Numbers(5+stored, 105)...)
	})
}

// QUEUE 3.15.
func TestLimitPolicyAppliesAtAFullDisk(t *testing.T) {
	for want, q := range map[uint64]Attributes{
		amqp.CodeReleased: {"name": "q", "limitPolicy": "release"},
		amqp.CodeModified: {"name": "q", "limitPolicy": "modify"},
		amqp.CodeRejected: {"name": "q", "maxCount": 10_000, "flowStopCount": 0},
	} {
		Simulated(t, fmt.Sprint(q), func(t *Simulation) {
			r := Standalone(t, StoreSection(t), Section("queue", q))
			Start(r)
			l := r.Connect(t).Sender(Named, "q")
			l.Put(Durable("0"))
			fillDisk(t, r)
			sendSteadily(l, Numbers(1, 50))[48].ExpectOutcome(want)
		})
	}
}

// QUEUE 3.15.
func TestStopRefusesMessagesThatWaitForTheDisk(t *testing.T) {
	for _, to := range []string{"q", "t"} {
		Simulated(t, to, func(t *Simulation) {
			r := Standalone(t, StoreSection(t), QueueSection("q"), TopicSection("t"), Section("subscription", Attributes{"name": "t::s"}))
			Start(r)
			l := r.Connect(t).Sender(Named, to)
			l.Put(Durable("0"))
			fillDisk(t, r)
			last := sendSteadily(l, Numbers(1, 50))[48]
			began := time.Now()
			r.Process.(*SimProcess).Terminate(t)
			if took := time.Since(began); took > 3*time.Second {
				t.Errorf("the stop took %v", took)
			}
			last.ExpectOutcome(amqp.CodeRejected)
		})
	}
}

// A new consumer does not wait for its binding to be stored while the disk is full (QUEUE 9.6).
func TestNewConsumerDoesNotWaitForAFullDisk(t *testing.T) {
	// The broker learns of the full disk from its store at its next tick.
	for name, pause := range map[string]time.Duration{"known at the attach": time.Second, "known after the attach": 0} {
		Simulated(t, name, func(t *Simulation) {
			host := Interior(t, "A", StoreSection(t), QueueSection("q"))
			access := Interior(t, "X").Join(host)
			Start(host, access)
			AwaitQueue(t, access.Clients, "q")
			session := access.Connect(t)
			session.Sender(Named, "q").Put(Durable("m"))
			fillDisk(t, host)
			host.AwaitLog("has been deleted or moved") // a stalled store would not notice the full disk
			host.Process.(*SimProcess).Stalled.Store(true)
			defer host.Process.Kill()
			time.Sleep(pause)
			session.Receiver("q").Fetch("m")
		})
	}
}

// A consumer at a single broker's own router does not wait for its binding to be stored (QUEUE 9.6).
func TestLocalConsumerDoesNotWaitForItsBinding(t *testing.T) {
	Simulated(t, "stalled disk", func(t *Simulation) {
		r := Standalone(t, StoreSection(t), QueueSection("q"))
		Start(r)
		session := r.Connect(t)
		sender := session.Sender(Named, "q")
		sender.Put(Durable("first"))
		sender.Put(Durable("second"))
		session.Receiver("q").Fetch("first") // the stored bound of QUEUE 9.5 now covers both messages
		r.Process.(*SimProcess).Stalled.Store(true)
		defer r.Process.Kill()
		session.Receiver("q").Fetch("second")
	})
}
