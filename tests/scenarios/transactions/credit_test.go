package transactions

import (
	"fmt"
	"testing"
	"time"

	"qdrouter/amqp"
	. "qdrouter/tests/internal/client"
	. "qdrouter/tests/internal/testbed"
)

// commitBehind buffers messages of x on a sender and commits in the same write, as Proton does.
func commitBehind(x *Txn, count int, sender func() *Sender) (commit *Delivery) {
	x.Controller.Conn.Batch(func() {
		l := sender()
		for range count {
			l.Buffer(Text("m"), x.Enlist)
		}
		commit = x.Controller.Buffer(Command(amqp.CodeDischarge, x.ID, false))
	})
	return commit
}

// QUEUE 5.10: a commit has all its messages, or fails.
func TestCommitIncludesBufferedMessages(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		count      int
		attachesTo string // within the transaction
		proton     bool
		roles      []string
		commits    bool
		barrier    bool
	}{
		"within the advance":          {count: 1000, roles: []string{"normal"}, commits: true},
		"within the credit, Proton":   {count: 100, roles: []string{"normal"}, proton: true, commits: true},
		"beyond the credit, Proton":   {count: 1000, proton: true, commits: true, barrier: true},
		"beyond the advance":          {count: 11_000, roles: []string{"normal"}},
		"beyond the advance, Proton":  {count: 11_000, proton: true, commits: true, barrier: true},
		"new sender":                  {count: 1, attachesTo: "q", roles: []string{"normal"}},
		"new sender, Proton":          {count: 600, attachesTo: "q", proton: true, commits: true, barrier: true},
		"new and idle sender, Proton": {attachesTo: "q", proton: true, commits: true, barrier: true},
		"refused sender, Proton":      {count: 1, attachesTo: "$broker/x", proton: true, barrier: true},
	} {
		if c.roles == nil {
			c.roles = []string{"normal", "broker"}
		}
		for _, role := range c.roles {
			Simulated(t, name+"/"+role, func(t *Simulation) {
				r, s := connectWithRole(t, role, c.proton, QueueSection("q"))
				l := s.Sender(Named, "q")
				l.AwaitCredit()
				got := commitBehind(s.Controller().Declare(), c.count, func() *Sender {
					if c.attachesTo != "" {
						return AttachSenders(s, c.attachesTo, 1)[0]
					}
					return l
				}).Outcome()
				want := c.count
				if !c.commits {
					want = 0
					ExpectRolledBackBy(t, "may have overtaken", got)
				} else if got.Code != amqp.CodeAccepted {
					t.Errorf("the commit has the outcome %v", got)
				}
				r.Agent(t).Await("queue", "q", Attributes{"msgDepth": want})
				if n := Locked(s.Conn, func() int { return s.Conn.Barriers }); c.commits && (n > 0) != c.barrier {
					t.Errorf("%d barriers", n)
				}
			})
		}
	}
}

// QUEUE 5.10: senders that a full queue has stopped do not fail the commits that empty it.
func TestStoppedSendersFailNoCommit(t *testing.T) {
	t.Parallel()
	for name, proton := range map[string]bool{"Proton": true, "another library": false} {
		ForBothRoles(t, name, func(t *Simulation, role string) {
			_, s := connectWithRole(t, role, proton, Section("queue", Attributes{"name": "q", "maxCount": 50}))
			busy, consumer, controller := s.Sender(Named, "q"), s.Receiver("q"), s.Controller()
			var sent []*Delivery
			for range 12_000 {
				sent = append(sent, busy.Buffer(Text("m")))
			}
			time.Sleep(2 * time.Second)
			s.Sender(Named, "q")
			for range 3 {
				x := controller.Declare()
				x.Acknowledge(consumer.Fetch("m"))
				x.Commit()
			}
			consumer.AcceptAll()
			for _, d := range sent[:100] {
				d.ExpectOutcome(amqp.CodeAccepted)
			}
		})
	}
}

// QUEUE 5.5
func TestCommitWaitsWhileFlowControlHoldsItsMessages(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		_, s := connectWithRole(t, "normal", true, Section("queue", Attributes{"name": "q", "flowStopCount": 2, "flowResumeCount": 1}))
		l := s.Sender(Named, "q")
		l.Put(Numbered(3)...)
		time.Sleep(time.Second)
		commit := commitBehind(s.Controller().Declare(), 5, func() *Sender { return l })
		time.Sleep(5 * time.Minute)
		consumer := s.Receiver("q")
		consumer.AcceptAll()
		commit.ExpectOutcome(amqp.CodeAccepted)
		consumer.Receive(8)
	})
}

func connectWithRole(t *Simulation, role string, proton bool, queue string) (*Router, *Session) {
	r := Standalone(t, queue)
	port := r.Listen(Attributes{"role": role})
	Start(r)
	if proton {
		return r, DialAs(t, port, "client", AsProton).Session()
	}
	return r, Dial(t, port).Session()
}

// QUEUE 5.10
func TestCommitIncludesWorkBehindOtherMessages(t *testing.T) {
	t.Parallel()
	ForBothRoles(t, "a new sender", func(t *Simulation, role string) {
		r, s := connectWithRole(t, role, true, QueueSection("q"))
		commitBehind(s.Controller().Declare(), 1, func() *Sender {
			l := AttachSenders(s, "q", 1)[0]
			for range 1000 {
				l.Buffer(Text("other"))
			}
			return l
		}).ExpectOutcome(amqp.CodeAccepted)
		r.Agent(t).Await("queue", "q", Attributes{"msgDepth": 1001})
	})
}

// QUEUE 5.10: Proton's BlockingConnection ignores a barrier, and a program may close without waiting for the result.
func TestHeldCommitNeedsNoAnswer(t *testing.T) {
	t.Parallel()
	for name, closes := range map[string]bool{"heartbeat": false, "close": true} {
		ForBothRoles(t, name, func(t *Simulation, role string) {
			r, s := connectWithRole(t, role, true, QueueSection("q"))
			s.Conn.Do(func() { s.Conn.IgnoresBegin = true })
			x := s.Controller().Declare()
			s.Sender(Named, "q").AwaitCredit()
			x.Post(s.Sender(Named, "q"), Text("m"))
			commit := x.Controller.Send(Command(amqp.CodeDischarge, x.ID, false))
			if closes {
				s.Conn.Close()
			} else {
				commit.ExpectOutcome(amqp.CodeAccepted)
			}
			r.Agent(t).Await("queue", "q", Attributes{"msgDepth": 1})
		})
	}
}

// QUEUE 5.10: Proton does not empty its buffers before such a close.
func TestCloseWithAnErrorEndsAHeldCommit(t *testing.T) {
	t.Parallel()
	ForBothRoles(t, "rollback", func(t *Simulation, role string) {
		r, s := connectWithRole(t, role, true, QueueSection("q"))
		x := s.Controller().Declare()
		x.Post(s.Sender(Named, "q"), Text("part"))
		commitBehind(x, 1, func() *Sender { return AttachSenders(s, "q", 1)[0] })
		s.Conn.Do(func() { s.Conn.Write(0, &amqp.Close{Error: &amqp.Error{Condition: amqp.ErrCondInternalError}}) })
		time.Sleep(time.Second)
		r.Connect(t).Receiver("q").ExpectOnly()
	})
}

// QUEUE 5.10: a program may send "while sender.credit", and then commit.
func TestTransactionSizedByCreditFitsItsQueue(t *testing.T) {
	t.Parallel()
	for _, limit := range []int{100, 1000} {
		ForBothRoles(t, fmt.Sprint(limit), func(t *Simulation, role string) {
			_, s := connectWithRole(t, role, true, Section("queue", Attributes{"name": "q", "maxCount": limit}))
			l, consumer, controller := s.Sender(Named, "q"), s.Receiver("q"), s.Controller()
			consumer.AcceptAll()
			for range 3 {
				time.Sleep(time.Second)
				x := controller.Declare()
				count := Locked(s.Conn, l.Credit)
				commitBehind(x, count, func() *Sender { return l }).ExpectOutcome(amqp.CodeAccepted)
				consumer.Receive(count)
			}
		})
	}
}

// QUEUE 5.10: only the first large transaction waits, whether or not the program answers a barrier.
func TestSenderThatBuffersGetsTheAdvance(t *testing.T) {
	t.Parallel()
	for name, silent := range map[string]bool{"answering": false, "silent": true} {
		Simulated(t, name, func(t *Simulation) {
			r, s := connectWithRole(t, "normal", true, QueueSection("q"))
			s.Conn.Do(func() { s.Conn.IgnoresBegin = silent })
			l, controller := s.Sender(Named, "q"), s.Controller()
			commit := func() (barriers int) {
				commitBehind(controller.Declare(), 1000, func() *Sender { return l }).ExpectOutcome(amqp.CodeAccepted)
				return Locked(s.Conn, func() int { return s.Conn.Barriers })
			}
			first := commit()
			start := time.Now()
			second := commit()
			if second != first || time.Since(start) > time.Second {
				t.Errorf("the second commit took %d barriers and %v", second-first, time.Since(start))
			}
			r.Agent(t).Await("queue", "q", Attributes{"msgDepth": 2000})
		})
	}
}

// QUEUE 5.10
func TestCommitIncludesWorkBehindMessagesForAPausedQueue(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		r, s := connectWithRole(t, "normal", true, Section("queue", Attributes{"name": "q", "flowStopCount": 2, "flowResumeCount": 1}))
		l := s.Sender(Named, "q")
		commit := commitBehind(s.Controller().Declare(), 1, func() *Sender {
			for range 1000 {
				l.Buffer(Text("other"))
			}
			return l
		})
		time.Sleep(5 * time.Second)
		consumer := r.Connect(t).Receiver("q")
		consumer.AcceptAll()
		commit.ExpectOutcome(amqp.CodeAccepted)
		consumer.Receive(1001)
	})
}

// QUEUE 5.10: the client has not answered the detach.
func TestSenderRefusedBeforeTheDeclareFailsNoCommit(t *testing.T) {
	t.Parallel()
	ForBothRoles(t, "Proton", func(t *Simulation, role string) {
		_, s := connectWithRole(t, role, true, QueueSection("q"))
		l, controller := s.Sender(Named, "q"), s.Controller()
		AttachSenders(s, "$broker/x", 1)
		time.Sleep(time.Second)
		commitBehind(controller.Declare(), 1, func() *Sender { return l }).ExpectOutcome(amqp.CodeAccepted)
	})
}

// QUEUE 5.5
func TestCommitWaitsAtAQueueThatThePreviousOneHasFilled(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		r, s := connectWithRole(t, "normal", true, Section("queue", Attributes{"name": "q", "maxCount": 100}))
		l, controller := s.Sender(Named, "q"), s.Controller()
		l.AwaitCredit()
		commitBehind(controller.Declare(), 100, func() *Sender { return l }).ExpectOutcome(amqp.CodeAccepted)
		commit := commitBehind(controller.Declare(), 20, func() *Sender { return l })
		time.Sleep(time.Second)
		r.Connect(t).Receiver("q").AcceptAll()
		commit.ExpectOutcome(amqp.CodeAccepted)
	})
}
