package resumption

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"qdrouter/amqp"
	. "qdrouter/tests/internal/client"
	"qdrouter/tests/internal/simnet"
	. "qdrouter/tests/internal/testbed"
)

// These tests cover the messages that wait in the client's router during an outage (QUEUE 9.3).

// streamedSize is above the size from which a router forwards a message before it has all of it.
const streamedSize = 300_000

// expectQueued checks the first lines of the messages in "q", once every router has had the time to reconnect.
func expectQueued(t *Simulation, at *Router, want ...string) {
	t.Helper()
	time.Sleep(15 * time.Second)
	var got []string
	for _, body := range Bodies(at.Connect(t).Receiver("q").Drain(len(want) + 1)) {
		first, _, _ := strings.Cut(body, "\n")
		got = append(got, first)
	}
	if !slices.Equal(got, want) {
		t.Fatalf("the queue has %q, want %q", got, want)
	}
}

func streamed(firstLine string) *amqp.Message {
	return Durable(firstLine + "\n" + LargeBody(streamedSize))
}

func TestStreamedMessagesWaitInTheirTurn(t *testing.T) {
	t.Parallel()
	for name, send := range map[string]func(*Sender, *Txn){
		"presettled":    func(p *Sender, _ *Txn) { p.Send(streamed("large"), Presettled) },
		"transactional": func(p *Sender, x *Txn) { p.Send(streamed("large"), x.Enlist) },
		"settled by a later frame": func(p *Sender, _ *Txn) {
			d := p.Prepare(streamed("large"))
			d.SendUpTo(streamedSize)
			d.Presettled = true
			d.Finish()
		},
		"after aborted ones": func(p *Sender, x *Txn) {
			for _, options := range [][]SendOption{nil, {Presettled}, {x.Enlist}, {Presettled, x.Enlist}} {
				d := p.Prepare(streamed("aborted"), options...)
				d.SendUpTo(streamedSize)
				d.Abort()
			}
			p.Send(streamed("large"), x.Enlist)
		},
	} {
		Simulated(t, name, func(t *Simulation) {
			host, access := StartHostAndAccess(t, nil)
			s := access.Connect(t)
			p, x := s.Sender(Anonymous, "q"), s.Controller().Declare()
			KillAndWait(host)
			p.Send(Durable("first"), Presettled)
			send(p, x)
			Start(host)
			x.Commit()
			expectQueued(t, access, "first", "large")
		})
	}
}

func TestMessagesOfAClosedSenderWait(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		end  func(*Sender, *Txn)
		want []string
	}{
		"detach": {func(p *Sender, x *Txn) { p.Detach(); x.Commit() }, []string{"presettled", "unsettled", "transactional"}},
		"close":  {func(p *Sender, _ *Txn) { p.Conn.Close() }, []string{"presettled", "unsettled"}},
		"loss":   {func(p *Sender, _ *Txn) { p.Conn.Cut() }, []string{"presettled"}}, // the client sends the other again
	} {
		Simulated(t, name, func(t *Simulation) {
			host, access := StartHostAndAccess(t, nil)
			s := access.Connect(t)
			p, x := s.Sender(Anonymous, "q"), s.Controller().Declare()
			KillAndWait(host)
			p.Send(Durable("presettled"), Presettled)
			p.Send(Durable("unsettled"))
			p.Send(Durable("transactional"), x.Enlist)
			p.Prepare(streamed("incomplete"), Presettled).SendUpTo(streamedSize)
			time.Sleep(time.Second)
			Start(host)
			c.end(p, x)
			expectQueued(t, access, c.want...)
		})
	}
}

// The broker has stored the first message, and its outcome is lost.
func TestClosedSendersMessageInDoubtIsStoredOnce(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		host, access := StartHostAndAccess(t, nil)
		p := access.Connect(t).Sender(Named, "q")
		p.AwaitCredit()
		t.Network.Delay(simnet.Between("A", "X"), 200*time.Millisecond)
		p.Send(Durable("stored"))
		time.Sleep(300 * time.Millisecond)
		p.Send(Durable("in flight"))
		time.Sleep(10 * time.Millisecond)
		t.Network.Reset(simnet.Between("A", "X"))
		time.Sleep(300 * time.Millisecond)
		p.Detach()
		expectQueued(t, host, "stored", "in flight")
	})
}

// The messages that wait fill most of messageMemory, so the router cannot copy them all at once.
func TestBacklogIsSentWithinMessageMemory(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		host, access := StartHostAndAccess(t, Attributes{"messageMemory": "16M"})
		p := access.Connect(t).Sender(Anonymous, "q")
		KillAndWait(host)
		var sent []*Delivery
		for i := range 110 {
			sent = append(sent, p.Send(Durable(fmt.Sprint(i, "\n", LargeBody(100_000)))))
		}
		Start(host)
		for _, d := range sent {
			d.ExpectOutcome(amqp.CodeAccepted)
		}
		expectQueued(t, host, Numbers(0, len(sent))...)
	})
}

// A consumer that gets its messages presettled has not had one that was cut off.
func TestInterruptedMessageIsDeliveredAgain(t *testing.T) {
	t.Parallel()
	for name, mode := range map[string]uint8{"unsettled": amqp.SndSettleModeUnsettled, "presettled": amqp.SndSettleModeSettled} {
		for delivery, settings := range map[string]Attributes{"whole": nil, "streamed": {"messageMemory": "16M"}} {
			Simulated(t, name+"/"+delivery, func(t *Simulation) {
				host, access := StartHostAndAccess(t, settings)
				body := LargeBody(4 << 20)
				host.Connect(t).Sender(Named, "q").Put(Durable(body))
				r := DialAs(t, access.Clients, "consumer", AsProton).Session().Receiver("q", WithSenderSettleMode(mode))
				r.Conn.Do(func() { r.SurvivesAborts = settings != nil })
				t.Network.Delay(simnet.Between("A", "X"), 20*time.Millisecond)
				r.Grant(5)
				r.Await("a part of the message", func() bool { return r.Partial != nil })
				t.Network.Reset(simnet.Between("A", "X"))
				time.Sleep(25 * time.Second)
				if got := r.Unread(); len(got) != 1 || got[0].Body() != body {
					t.Fatalf("the consumer got %d messages, want the whole one", len(got))
				}
			})
		}
	}
}
