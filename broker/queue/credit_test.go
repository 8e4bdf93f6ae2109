package queue

import (
	"math/rand/v2"
	"testing"
)

// peer is a sending client at the far end of a link with latency.
type peer struct {
	Sender
	count, limit uint32   // as the peer knows them
	in           []uint32 // limits in flight to the peer; 0 = none
	out          []bool   // frames in flight from the peer: messages, and flows that reply
	said         []uint32 // the limits in those flows
	answers      bool     // the peer replies to echo
	busy         bool     // the peer uses all its credit
	sent         int
}

// creditSim simulates peers, a queue and its budget in virtual time.
type creditSim struct {
	*testing.T
	*rig
	rand  *rand.Rand
	g     Budget
	peers []*peer
	now   int64
	c     Consumer
}

func newCreditSim(t *testing.T, seed uint64, d Definition) *creditSim {
	m := &creditSim{T: t, rig: newRig(t, d), rand: rand.New(rand.NewPCG(seed, 0)), now: 1}
	m.q.Attach(&m.c)
	return m
}

func (m *creditSim) join(capacity int64, busy bool) *peer {
	p := &peer{Sender: Sender{Capacity: capacity}, answers: m.rand.IntN(4) > 0, busy: busy}
	p.count = m.rand.Uint32()
	p.limit = p.count
	m.g.Attach(&p.Sender, p.count, m.now)
	m.peers = append(m.peers, p)
	return p
}

// step delivers some of the frames in flight, and has the consumer take the given number of messages.
func (m *creditSim) step(take int) {
	m.now += int64(m.rand.IntN(3))
	for _, p := range m.peers {
		for len(p.in) > 0 && m.rand.IntN(3) > 0 {
			p.limit, p.in = p.in[0], p.in[1:]
			if p.answers {
				p.out, p.said = append(p.out, false), append(p.said, p.limit)
			}
		}
		for p.busy && int32(p.limit-p.count) > 0 && m.rand.IntN(5) > 0 {
			p.count++
			p.sent++
			p.out = append(p.out, true)
		}
		for len(p.out) > 0 && m.rand.IntN(5) > 0 {
			message := p.out[0]
			p.out = p.out[1:]
			if !message {
				m.g.Heard(&p.Sender, p.deliveryCount, p.said[0]-p.deliveryCount)
				p.said = p.said[1:]
				continue
			}
			m.g.Received(&p.Sender, m.now)
			if v := m.put("m"); v != OK {
				m.Fatalf("a message within its credit was refused: %v, %+v", v, m.q.Stats())
			}
			if !m.q.Stopped() || p.busy {
				m.g.Settled(&p.Sender, 1)
			}
		}
	}
	for range take {
		if s, _, ok := m.c.Next(); ok {
			m.remove(s, Taken)
		}
	}
	for _, s := range m.g.Balance(nil, m.q.Room(), m.q.Stopped(), m.now) {
		for _, p := range m.peers {
			if s == &p.Sender {
				p.in = append(p.in, s.deliveryCount+s.Credit())
			}
		}
	}
}

func TestCreditNeverExceedsFreeSpace(t *testing.T) {
	for seed := range uint64(20) {
		m := newCreditSim(t, seed, Definition{MaxCount: 100, FlowStopCount: int64(seed % 2 * 80), FlowResumeCount: 70})
		for range 20 {
			m.join(50, true)
		}
		for range 20000 {
			m.step(m.rand.IntN(3))
		}
		for i, p := range m.peers {
			if p.sent < 100 {
				t.Errorf("seed %d: sender %d sent only %d messages, want at least 100", seed, i, p.sent)
			}
		}
	}
}

func TestStoppedQueueGetsNoMoreThanItsSendersCapacities(t *testing.T) {
	for seed := range uint64(100) {
		m := newCreditSim(t, seed, Definition{FlowStopCount: 100, FlowResumeCount: 50})
		a, b := m.join(50, true), m.join(15, true)
		for cycle := range 10 {
			for range 300 {
				m.step(0)
			}
			if n := m.q.Stats().Count; n <= 100 || n > 165 || a.Credit()+b.Credit() != 0 {
				t.Fatalf("seed %d, cycle %d: %d messages, credit %d and %d", seed, cycle, n, a.Credit(), b.Credit())
			}
			for m.q.Stopped() {
				m.step(1)
			}
		}
	}
}

func TestIdleSendersLoseTheirCredit(t *testing.T) {
	m := newCreditSim(t, 1, Definition{MaxCount: 10})
	for range 10 {
		m.join(10, false)
	}
	for range 100 {
		m.step(0)
	}
	late := m.join(10, true)
	for range 100000 {
		m.step(1)
	}
	if late.sent < 10000 {
		t.Errorf("next to ten idle senders, the active one sent %d messages, want at least 10000", late.sent)
	}
}
