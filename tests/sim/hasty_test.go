package sim

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"qdrouter/amqp"
	. "qdrouter/tests/internal/client"
	"qdrouter/tests/internal/history"
	. "qdrouter/tests/internal/testbed"
)

// This file has a sender that closes right after a burst of presettled messages. Like Proton and rhea, it stays within its link credit, and
// discards at its close the messages that wait for the session window. All of them must arrive (RT E9).

// TestHastySender runs that sender alone on random layouts, without faults.
func TestHastySender(t *testing.T) {
	t.Parallel()
	forEachSeed(t, 8, func(t *testing.T, seed uint64) {
		simulateRun(t, seed, func(r *run) {
			r.faultless = true
			r.chooseLayout()
			r.populate(addBulk)
			r.addHastySender(r.random)
		})
	})
}

// mayAddHastySender adds that sender to a quarter of the runs whose routers have the default memory and session windows.
func (r *run) mayAddHastySender() {
	random := rand.New(rand.NewPCG(r.seed, 2)) // a stream of its own, so that known seeds keep their faults
	if !r.hasLittleMemory && r.history.SessionFrames == 0 && Chance(random, 4) {
		r.addHastySender(random)
	}
}

// addHastySender adds a sender that starts once the faults are over. It sends to the queue of the bulk senders, and to a plain address.
func (r *run) addHastySender(parent *rand.Rand) {
	random := rand.New(rand.NewPCG(parent.Uint64(), 0))
	r.workloads = append(r.workloads, "hasty sender")
	r.apps = append(r.apps, &app{
		run: r, name: "hasty-sender", stage: &r.sending, late: true, node: Pick(random, r.nodes...), random: random, retry: time.Second,
		library: []func(*amqp.Open){AsProton},
		main: func(a *app) {
			a.try(a.burstToQueue)
			a.tryAt(Pick(random, r.nodes...), a.burstToConsumer)
		},
	})
}

// burstToQueue leaves it to the history to find a message that is missing.
func (a *app) burstToQueue(s *Session) {
	l := s.Sender(Pick(a.random, SenderKinds...), a.bulk.Name)
	a.burst(l, func(int) *amqp.Message { return a.compose(&history.Send{To: a.bulk, Result: history.Presettled}) })
}

// burstToConsumer sends to a prompt consumer on s. The history owes a plain address only the messages that were accepted.
func (a *app) burstToConsumer(s *Session) {
	began := a.history.Now()
	in := s.Receiver("hasty")
	l := Reach(DialAs(a, a.port(), a.name+"-2", a.library...).Session(), Pick(a.random, SenderKinds...), in)
	sent := a.burst(l, func(i int) *amqp.Message { return Text(fmt.Sprint(i)) })
	l.Conn.Close()
	if !in.Within(Patience/2, func() bool { return len(in.Inbox) == sent }) {
		a.report(history.PresettledLost, began, "%d of %d messages to a plain address have arrived", len(in.Unread()), sent)
	}
}

// burst waits for credit, and writes small, whole or streamed messages without reading any frame in between. It returns how many the
// application has sent, including those that the session window has held back.
func (a *app) burst(l *Sender, compose func(i int) *amqp.Message) (sent int) {
	l.AwaitCredit()
	filler := Pick(a.random, "", shortPadding, padding)
	l.Conn.Do(func() {
		sent = min(int(l.Credit()), a.burstBytes()/(len(filler)+1), 250)
		isWindowOpen := true
		for i := range sent {
			m := compose(i)
			m.Body = fmt.Sprint(m.Body, " ", filler)
			isWindowOpen = isWindowOpen && l.Prepare(m, Presettled).TryFinish()
		}
	})
	return sent
}

// burstBytes returns the size of a burst of large messages. It is the first credit's worth of 100 KiB, unless the network would need more
// than a few seconds for that: a connection carries 64 KiB in one latency.
func (r *run) burstBytes() int {
	if r.latency > 5*time.Millisecond || slices.Contains(r.variations, tenMegabits) {
		return 2 << 20
	}
	return 25 << 20
}
