package soak

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"sync"
	"testing"
	"time"

	goamqp "github.com/Azure/go-amqp"

	"qdrouter/tests/internal/rig"
	"qdrouter/tests/internal/testnet"
)

// Multicast in a ring whose routers restart in turn, while their connections are cut and restored. A surviving consumer receives
// each message sent while the network was intact exactly once, and the consumer at the sender's router receives all messages. Only
// a message in flight while a router changes its path can arrive twice (RT F32). The sender gets an outcome for each message:
// accepted, because the local consumer accepts it.
func TestNetworkMulticastWhileRoutersRestart(t *testing.T) {
	t.Parallel()
	const address = "multicast/faults"
	topology := "A-B B-C C-D D-E E-A"
	n := testnet.New(t, topology, testnet.Options{Conf: testnet.Distributions})
	s := &soak{t: t, n: n, edges: []string{"A-B", "B-C", "C-D", "D-E", "E-A"}}

	var listeners []*countingConsumer
	listen := func(id string) { listeners = append(listeners, startCounting(n, t, id, address)) }
	for _, id := range n.IDs {
		listen(id)
	}
	// whole waits until every router has the ring's paths: each of its two neighbours is the valid origin for messages to the
	// other.
	paths := map[string]map[string]string{}
	for i, id := range n.IDs {
		left, right := n.IDs[(i+4)%5], n.IDs[(i+1)%5]
		paths[id] = map[string]string{id: "<nil> []", left: "1 [" + right + "]", right: "1 [" + left + "]",
			n.IDs[(i+2)%5]: "2 []", n.IDs[(i+3)%5]: "2 []"}
	}
	whole := func() {
		t.Helper()
		s.waitHealed()
		for _, id := range n.IDs {
			var got map[string]string
			rig.Eventually(t, testnet.Patience, func() bool {
				got = map[string]string{}
				for _, row := range n.Query(id, "router.node", "id", "cost", "validOrigins") {
					got[fmt.Sprint(row["id"])] = fmt.Sprint(row["cost"], " ", row["validOrigins"])
				}
				return maps.Equal(got, paths[id])
			}, func() string { return fmt.Sprintf("router %s has the paths %v, want %v", id, got, paths[id]) })
		}
		for _, id := range n.IDs {
			n.WaitAddress(id, address, 1, int64(len(n.IDs)-1))
		}
	}
	whole()

	m := startMulticast(n, t, "A", address)
	exactly := func(when string, from, to int) {
		t.Helper()
		m.checkExactlyOnce(when, from, to, listeners)
	}
	for _, id := range []string{"B", "C", "D", "E"}[:rig.Scale(2, 4)] {
		from, to := m.waitSent(100)
		exactly("before "+id+" stops", from, to)
		n.Stop(id)
		m.waitSent(300)
		n.Start(id)
		m.waitSent(300)
		listen(id)
		whole()
	}
	for _, edge := range []string{"C-D", "A-B", "B-C", "D-E", "E-A"}[:rig.Scale(2, 5)] {
		from, to := m.waitSent(100)
		exactly("before "+edge+" is cut", from, to)
		n.Relays[edge].Cut()
		m.waitSent(300)
		whole()
	}
	from, to := m.waitSent(100)
	exactly("at the end", from, to)
	outcomes := m.end()
	if all := listeners[0].countMissing(0, m.count()); all > 0 {
		t.Errorf("the consumer at A missed %d messages", all)
	}
	if outcomes["accepted"] != m.count() {
		t.Errorf("outcomes %v of %d messages, want all accepted", outcomes, m.count())
	}
	for _, l := range listeners {
		if twice := l.countDuplicates(0, m.count()); twice > m.count()/100 {
			t.Errorf("%d of %d messages arrived at %s more than once", twice, m.count(), l.at)
		}
	}
}

// countDuplicates counts the messages in a range that arrived more than once.
func (l *countingConsumer) countDuplicates(from, to int) (n int) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for id := from; id < to; id++ {
		if l.got[id] > 1 {
			n++
		}
	}
	return n
}

// checkNoDuplicates checks that no consumer received a message more than once.
func checkNoDuplicates(t *testing.T, listeners []*countingConsumer) {
	t.Helper()
	for _, l := range listeners {
		twice := 0
		l.mu.Lock()
		for _, k := range l.got {
			if k > 1 {
				twice++
			}
		}
		t.Logf("%s got %d messages", l.at, len(l.got))
		l.mu.Unlock()
		if twice > 0 {
			t.Errorf("%d messages arrived at %s more than once", twice, l.at)
		}
	}
}

// A multicast sends numbered messages to an address, one per millisecond while it has credit.
type multicast struct {
	t        *testing.T
	cancel   func()
	stopped  chan struct{}
	waits    sync.WaitGroup
	mu       sync.Mutex
	sent     int
	outcomes map[string]int
}

func startMulticast(n *testnet.Network, t *testing.T, id, address string) *multicast {
	p := n.Producer(t, id, address)
	ctx, cancel := context.WithCancel(t.Context())
	m := &multicast{t: t, cancel: cancel, stopped: make(chan struct{}), outcomes: map[string]int{}}
	t.Cleanup(cancel)
	go func() {
		defer close(m.stopped)
		tick := time.NewTicker(time.Millisecond)
		defer tick.Stop()
		for ctx.Err() == nil {
			<-tick.C
			receipt, err := p.S.SendWithReceipt(ctx, testnet.TextMessage(fmt.Sprint(m.count())), nil)
			if err != nil {
				return
			}
			m.mu.Lock()
			m.sent++
			m.mu.Unlock()
			m.waits.Go(func() {
				state, err := receipt.Wait(p.G.Ctx)
				m.mu.Lock()
				defer m.mu.Unlock()
				if err != nil {
					m.outcomes[err.Error()]++
				} else {
					m.outcomes[testnet.OutcomeName(state)]++
				}
			})
		}
	}()
	return m
}

func (m *multicast) count() int {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.sent
}

// waitSent waits until k more messages are sent, and returns their half-open range.
func (m *multicast) waitSent(k int) (from, to int) {
	m.t.Helper()
	from = m.count()
	rig.Eventually(m.t, testnet.Patience, func() bool { return m.count() >= from+k },
		func() string { return fmt.Sprintf("%d messages sent since %d, want %d", m.count()-from, from, k) })
	return from + 1, m.count() // the first may have been in flight already
}

// checkExactlyOnce checks that each surviving consumer received the messages that were sent while the network was intact.
func (m *multicast) checkExactlyOnce(when string, from, to int, listeners []*countingConsumer) {
	m.t.Helper()
	for _, l := range listeners {
		if l.gone() {
			continue
		}
		missing := 0
		rig.Eventually(m.t, testnet.Patience, func() bool { missing = l.countMissing(from, to); return missing == 0 },
			func() string {
				return fmt.Sprintf("%s: %d of the messages %d to %d did not arrive at %s", when, missing, from, to-1, l.at)
			})
		if twice := l.countDuplicates(from, to); twice > 0 {
			m.t.Errorf("%s: %d of the messages %d to %d arrived at %s more than once", when, twice, from, to-1, l.at)
		}
	}
}

// end stops sending and returns the outcomes of all messages.
func (m *multicast) end() map[string]int {
	m.cancel()
	<-m.stopped
	m.waits.Wait()
	m.t.Logf("%d messages, outcomes %v", m.count(), m.outcomes)
	return m.outcomes
}

// A countingConsumer accepts and counts messages until its router stops.
type countingConsumer struct {
	at   string
	done chan struct{}

	mu  sync.Mutex
	got map[int]int
}

// startCounting returns once the consumer is attached, so that it is owed every later message.
func startCounting(n *testnet.Network, t *testing.T, id, address string) *countingConsumer {
	l := &countingConsumer{at: id, got: map[int]int{}, done: make(chan struct{})}
	attached := make(chan struct{})
	go l.run(t, n.GoClient(t, id), address, attached)
	select {
	case <-attached:
	case <-l.done:
	}
	return l
}

func (l *countingConsumer) run(t *testing.T, g *testnet.GoClient, address string, attached chan<- struct{}) {
	defer close(l.done)
	conn, err := goamqp.Dial(g.Ctx, g.URL, nil)
	if err != nil {
		t.Errorf("listening at %s: %v", l.at, err)
		return
	}
	defer conn.Close()
	session, err := conn.NewSession(g.Ctx, nil)
	if err != nil {
		t.Errorf("listening at %s: %v", l.at, err)
		return
	}
	r, err := session.NewReceiver(g.Ctx, address, &goamqp.ReceiverOptions{Credit: 200})
	if err != nil {
		t.Errorf("listening at %s: %v", l.at, err)
		return
	}
	close(attached)
	for {
		m, err := r.Receive(g.Ctx, nil)
		if err != nil {
			if !errors.Is(err, context.Canceled) && !connectionLost(err) {
				t.Errorf("receiving at %s: %v", l.at, err)
			}
			return
		}
		var id int
		fmt.Sscan(fmt.Sprint(m.Value), &id)
		l.mu.Lock()
		l.got[id]++
		l.mu.Unlock()
		if err := r.AcceptMessage(g.Ctx, m); err != nil {
			return
		}
	}
}

func connectionLost(err error) bool {
	var conn *goamqp.ConnError
	var session *goamqp.SessionError
	var link *goamqp.LinkError
	return errors.As(err, &conn) || errors.As(err, &session) || errors.As(err, &link)
}

func (l *countingConsumer) gone() bool {
	select {
	case <-l.done:
		return true
	default:
		return false
	}
}

// countMissing counts the messages in a range that did not arrive.
func (l *countingConsumer) countMissing(from, to int) (k int) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for i := from; i < to; i++ {
		if l.got[i] == 0 {
			k++
		}
	}
	return k
}
