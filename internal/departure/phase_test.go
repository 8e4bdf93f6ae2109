package departure

import (
	"testing"
	"time"

	"qdrouter/amqp"
	"qdrouter/internal/clientrule"
)

const ms = time.Millisecond

// CFG A28a: each row has the moment at which a phase ends, while the connection keeps doing one thing.
func TestWhenAPhaseEnds(t *testing.T) {
	const busy = time.Hour // a quietAt that is never reached
	relays := Peer{StopRelaying: func() bool { return true }}
	for _, tt := range []struct {
		name               string
		phase              phase
		quietAt, arrivedAt time.Duration
		activity           activity
		peer               Peer
		want               time.Duration
	}{
		{name: "finishing, idle", phase: finishing, want: 1000 * ms},
		{name: "finishing, until its work is done", phase: finishing, quietAt: 1500 * ms, want: 1500 * ms},
		{name: "finishing, endless work", phase: finishing, quietAt: busy, want: 4000 * ms},
		{name: "finishing, links to an edge router are being stopped", phase: finishing, peer: relays, want: 4000 * ms},

		{name: "draining, idle", phase: draining, want: 1000 * ms},
		{name: "draining, until its work is done", phase: draining, quietAt: 1500 * ms, want: 1500 * ms},
		{name: "draining, endless work", phase: draining, quietAt: busy, want: 4000 * ms},
		{name: "draining, a message lacks its outcome", phase: draining, activity: activity{sending: true}, want: 4500 * ms},
		{name: "draining, a client that ignores the drain", phase: draining, activity: activity{hasCredit: true}, want: 1000 * ms},
		{name: "draining, a client that answers it", phase: draining, activity: activity{hasCredit: true},
			peer: Peer{Traits: clientrule.Traits{AnswersDrain: true}}, want: 1500 * ms},
		{name: "draining, a router with credit", phase: draining, activity: activity{hasCredit: true}, peer: Peer{IsRouter: true}, want: 1500 * ms},
		{name: "draining, a router without credit", phase: draining, peer: Peer{IsRouter: true}, want: 1000 * ms},

		{name: "sealed, idle", phase: sealed, want: 1000 * ms},
		{name: "sealed, a message lacks its outcome", phase: sealed, arrivedAt: 5500 * ms, activity: activity{sending: true}, want: 5000 * ms},
		{name: "sealed, a commit is in progress", phase: sealed, activity: activity{sending: true, committing: true}, want: 8000 * ms},
		{name: "sealed, a message has stopped arriving", phase: sealed, activity: activity{sending: true, arriving: true}, want: 5000 * ms},
		{name: "sealed, a message arrives for longer", phase: sealed, arrivedAt: 5500 * ms, activity: activity{sending: true, arriving: true}, want: 6500 * ms},
		{name: "sealed, a message keeps arriving", phase: sealed, arrivedAt: busy, activity: activity{sending: true, arriving: true}, want: 8000 * ms},

		{name: "closed, silent", phase: closed, want: 2000 * ms},
		{name: "closed, transfers arrive for a while", phase: closed, arrivedAt: 3000 * ms, want: 4000 * ms},
		{name: "closed, transfers keep arriving", phase: closed, arrivedAt: busy, want: 9000 * ms},
	} {
		d := Departure{Plan: Within(8 * time.Second), phase: tt.phase, since: time.Second, quietAt: tt.quietAt, arrivedAt: tt.arrivedAt}
		if got := endOfPhase(&d, tt.activity, tt.peer); got != tt.want {
			t.Errorf("%s: the phase ends at %v, want %v", tt.name, got, tt.want)
		}
	}
}

func endOfPhase(d *Departure, a activity, p Peer) (now time.Duration) {
	for now = d.since; now < time.Minute && !d.isOver(a, p, now); {
		now += 10 * ms
	}
	return now
}

// CFG A28a.
func TestTheLimitEndsThePhaseDraining(t *testing.T) {
	d := Departure{Plan: Within(time.Second), phase: draining}
	if got := endOfPhase(&d, activity{sending: true}, Peer{}); got != time.Second {
		t.Errorf("the phase ends at %v, want 1s", got)
	}
}

// CFG A28d.
func TestWhenLinksToAnEdgeRouterAreStopped(t *testing.T) {
	for quietAt, want := range map[time.Duration]time.Duration{500 * ms: 500 * ms, time.Hour: 2000 * ms} {
		d, isAsked := Departure{Plan: Within(8 * time.Second), quietAt: quietAt}, false
		p := Peer{StopRelaying: func() bool { isAsked = true; return false }}
		now := -10 * ms
		for !isAsked && now < time.Minute {
			now += 10 * ms
			d.isOver(activity{}, p, now)
		}
		if now != want {
			t.Errorf("with work until %v, they are stopped at %v, want %v", quietAt, now, want)
		}
	}
}

// idleHost is a connection without sessions, except for the coordinator of its transactions.
type idleHost struct {
	conn                    *amqp.Conn
	transactions            *Transactions
	isReading, isCommitting bool
}

func (h *idleHost) Do(f func())            { f() }
func (h *idleHost) Peer() Peer             { return Peer{Conn: h.conn, Transactions: h.transactions} }
func (*idleHost) StopDeliveries() bool     { return false }
func (*idleHost) StopCredit()              {}
func (h *idleHost) IsBusy(*amqp.Link) bool { return h.isCommitting }
func (h *idleHost) IsReading() bool        { return h.isReading }
func (*idleHost) CloseWrite() bool         { return true }
func (*idleHost) Cut()                     {}

// CFG A28e: a drain of 40 s closes an idle connection on which other clients' messages depend.
func TestHeldMessagesProlongADeparture(t *testing.T) {
	constant := func(n int) func(time.Duration) int { return func(time.Duration) int { return n } }
	fallsUntil := func(end time.Duration, rest int) func(time.Duration) int {
		return func(now time.Duration) int { return rest + int(max(0, end-now)/(10*ms)) }
	}
	for _, tt := range []struct {
		name                string
		isNeeded, isReading bool
		held                func(now time.Duration) int
		want                time.Duration
	}{
		{name: "nothing", held: constant(0), want: 0},
		{name: "unread input", isReading: true, held: constant(0), want: 6000 * ms},
		{name: "senders that stay", isNeeded: true, held: constant(0), want: 7750 * ms},
		{name: "messages that do not move", held: constant(5), want: 7750 * ms},
		{name: "a count that only fluctuates", held: func(now time.Duration) int { return 5 + int(now/time.Second%2) }, want: 7750 * ms},
		{name: "a count that falls to 0", held: fallsUntil(20*time.Second, 0), want: 20090 * ms},
		{name: "a count that stops falling", held: fallsUntil(20*time.Second, 5), want: 25000 * ms},
		{name: "a count that its senders raise before it falls", isNeeded: true, want: 25000 * ms,
			held: func(now time.Duration) int { return min(1+int(now/ms), fallsUntil(20*time.Second, 5)(now)) }},
		{name: "a count that falls too slowly", held: fallsUntil(time.Minute, 0), want: 30000 * ms},
	} {
		now, closedAt := time.Duration(0), time.Duration(-1)
		h := &idleHost{conn: amqp.NewConn(amqp.ConnConfig{}, nil), isReading: tt.isReading}
		d := Departure{Plan: Within(40 * time.Second), Host: h, IsNeeded: tt.isNeeded, Closed: func() { closedAt = now }}
		for ; closedAt < 0 && now < time.Minute; now += 10 * ms {
			d.Held = tt.held(now)
			d.Step(now)
		}
		if closedAt != tt.want {
			t.Errorf("%s: closed at %v, want %v", tt.name, closedAt, tt.want)
		}
	}
}

// CFG A28a: what the phases are told about a connection at 6 s, which is after Plan.Settle.
func TestWhatADepartureObserves(t *testing.T) {
	const now = 6 * time.Second
	for _, tt := range []struct {
		name            string
		host            idleHost
		hasWork         bool
		want            activity
		quietAt, settle time.Duration
	}{
		{name: "idle", settle: settleTime},
		{name: "unread input", host: idleHost{isReading: true}, want: activity{sending: true, arriving: true}, settle: settleTime},
		{name: "a commit", host: idleHost{isCommitting: true}, want: activity{committing: true}, quietAt: now + quietTime, settle: settleTime},
		{name: "a transaction with work", hasWork: true, want: activity{working: true, transacting: true}, quietAt: now + quietTime, settle: now + quietTime},
	} {
		h := &tt.host
		h.conn = amqp.NewConn(amqp.ConnConfig{}, nil)
		h.transactions = Follow(&amqp.Link{Session: &amqp.Session{Conn: h.conn}})
		h.transactions.latest.hasWork.Store(tt.hasWork)
		d := Departure{Plan: Within(40 * time.Second), Host: h}
		if got := d.observe(h.Peer(), now); got != tt.want || d.quietAt != tt.quietAt || d.Settle != tt.settle {
			t.Errorf("%s: %+v, quiet at %v, Settle %v; want %+v, %v, %v", tt.name, got, d.quietAt, d.Settle, tt.want, tt.quietAt, tt.settle)
		}
	}
}
