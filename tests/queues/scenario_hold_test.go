package queues

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"qdrouter/amqp"
	"qdrouter/tests/internal/simnet"
)

// These tests cover the messages that wait in the client's router during an outage (QUEUE 9.3).

// streamedSize is above the size from which a router forwards a message before it has all of it.
const streamedSize = 300_000

// killAndWait kills a router, and waits until its neighbours have noticed.
func killAndWait(r *router) {
	r.process.Kill()
	time.Sleep(time.Second)
}

// expectQueued checks the first lines of the messages in "q", once every router has had the time to reconnect.
func expectQueued(t *simulation, at *router, want ...string) {
	t.Helper()
	time.Sleep(15 * time.Second)
	var got []string
	for _, body := range bodies(at.connect(t).receiver("q").drain(len(want) + 1)) {
		first, _, _ := strings.Cut(body, "\n")
		got = append(got, first)
	}
	if !slices.Equal(got, want) {
		t.Fatalf("the queue has %q, want %q", got, want)
	}
}

func streamed(firstLine string) *amqp.Message {
	return durable(firstLine + "\n" + largeBody(streamedSize))
}

func TestStreamedMessagesWaitInTheirTurn(t *testing.T) {
	t.Parallel()
	for name, send := range map[string]func(*sender, *txn){
		"presettled":    func(p *sender, _ *txn) { p.send(streamed("large"), presettled) },
		"transactional": func(p *sender, x *txn) { p.send(streamed("large"), x.enlist) },
		"settled by a later frame": func(p *sender, _ *txn) {
			d := p.prepare(streamed("large"))
			d.sendUpTo(streamedSize)
			d.presettled = true
			d.finish()
		},
		"after aborted ones": func(p *sender, x *txn) {
			for _, options := range [][]sendOption{nil, {presettled}, {x.enlist}, {presettled, x.enlist}} {
				d := p.prepare(streamed("aborted"), options...)
				d.sendUpTo(streamedSize)
				d.abort()
			}
			p.send(streamed("large"), x.enlist)
		},
	} {
		simulated(t, name, func(t *simulation) {
			host, access := startHostAndAccess(t, nil)
			s := access.connect(t)
			p, x := s.sender(anonymous, "q"), s.controller().declare()
			killAndWait(host)
			p.send(durable("first"), presettled)
			send(p, x)
			start(host)
			x.commit()
			expectQueued(t, access, "first", "large")
		})
	}
}

func TestMessagesOfAClosedSenderWait(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		end  func(*sender, *txn)
		want []string
	}{
		"detach": {func(p *sender, x *txn) { p.detach(); x.commit() }, []string{"presettled", "unsettled", "transactional"}},
		"close":  {func(p *sender, _ *txn) { p.conn.close() }, []string{"presettled", "unsettled"}},
		"loss":   {func(p *sender, _ *txn) { p.conn.cut() }, []string{"presettled"}}, // the client sends the other again
	} {
		simulated(t, name, func(t *simulation) {
			host, access := startHostAndAccess(t, nil)
			s := access.connect(t)
			p, x := s.sender(anonymous, "q"), s.controller().declare()
			killAndWait(host)
			p.send(durable("presettled"), presettled)
			p.send(durable("unsettled"))
			p.send(durable("transactional"), x.enlist)
			p.prepare(streamed("incomplete"), presettled).sendUpTo(streamedSize)
			time.Sleep(time.Second)
			start(host)
			c.end(p, x)
			expectQueued(t, access, c.want...)
		})
	}
}

// The broker has stored the first message, and its outcome is lost.
func TestClosedSendersMessageInDoubtIsStoredOnce(t *testing.T) {
	t.Parallel()
	simulate(t, time.Millisecond, func(t *simulation) {
		host, access := startHostAndAccess(t, nil)
		p := access.connect(t).sender(named, "q")
		p.awaitCredit()
		t.network.Delay(simnet.Between("A", "X"), 200*time.Millisecond)
		p.send(durable("stored"))
		time.Sleep(300 * time.Millisecond)
		p.send(durable("in flight"))
		time.Sleep(10 * time.Millisecond)
		t.network.Reset(simnet.Between("A", "X"))
		time.Sleep(300 * time.Millisecond)
		p.detach()
		expectQueued(t, host, "stored", "in flight")
	})
}

// The messages that wait fill most of messageMemory, so the router cannot copy them all at once.
func TestBacklogIsSentWithinMessageMemory(t *testing.T) {
	t.Parallel()
	simulate(t, time.Millisecond, func(t *simulation) {
		host, access := startHostAndAccess(t, attributes{"messageMemory": "16M"})
		p := access.connect(t).sender(anonymous, "q")
		killAndWait(host)
		var sent []*delivery
		for i := range 110 {
			sent = append(sent, p.send(durable(fmt.Sprint(i, "\n", largeBody(100_000)))))
		}
		start(host)
		for _, d := range sent {
			d.expectOutcome(amqp.CodeAccepted)
		}
		expectQueued(t, host, numbers(0, len(sent))...)
	})
}

// A consumer that gets its messages presettled has not had one that was cut off.
func TestInterruptedMessageIsDeliveredAgain(t *testing.T) {
	t.Parallel()
	for name, mode := range map[string]uint8{"unsettled": amqp.SndSettleModeUnsettled, "presettled": amqp.SndSettleModeSettled} {
		for delivery, settings := range map[string]attributes{"whole": nil, "streamed": {"messageMemory": "16M"}} {
			simulated(t, name+"/"+delivery, func(t *simulation) {
				host, access := startHostAndAccess(t, settings)
				body := largeBody(4 << 20)
				host.connect(t).sender(named, "q").put(durable(body))
				r := access.connect(t).receiver("q", withSenderSettleMode(mode))
				r.conn.do(func() { r.survivesAborts = settings != nil })
				t.network.Delay(simnet.Between("A", "X"), 20*time.Millisecond)
				r.grant(5)
				r.await("a part of the message", func() bool { return r.partial != nil })
				t.network.Reset(simnet.Between("A", "X"))
				time.Sleep(25 * time.Second)
				if got := r.unread(); len(got) != 1 || got[0].body() != body {
					t.Fatalf("the consumer got %d messages, want the whole one", len(got))
				}
			})
		}
	}
}
