package router

import (
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"qdrouter/address"
	"qdrouter/amqp"
	"qdrouter/internal/queuelink"
)

// embeddedBroker adds a peer that acts as the router's broker, and accepts every link.
func embeddedBroker(g *rig) *peer {
	broker := g.peer(func(o *ConnOptions, _ *amqp.ConnConfig) {
		o.Role, o.Broker, o.MaxFrameSize = RoleRouteContainer, "store", 65536
	})
	broker.onAttach = func(e *end) { e.l.Attach(&amqp.Attach{Source: e.answer.Source, Target: e.answer.Target}) }
	return broker
}

// ownQueue returns the name of a temporary queue of the peer at embeddedBroker, which needs no directory.
func (p *peer) ownQueue(word string) string {
	return queuelink.TemporaryName(p.c.ownerMark.String()+word, false, queuelink.NewHost("R", "store"))
}

func (p *peer) unwritten() int {
	lc := p.c.lock()
	defer lc.unlock()
	return lc.writingBytes + lc.eng.Pending()
}

func asUser(name string) func(*ConnOptions, *amqp.ConnConfig) {
	return func(o *ConnOptions, _ *amqp.ConnConfig) { o.User = name }
}

// QUEUE 3.9: what a user can pile up for a broker does not depend on how fast it writes, nor on how many connections it has.
func TestUnansweredAttachesSlowOnlyTheirUser(t *testing.T) {
	long := strings.Repeat("x", 15000)
	floods := map[string]func(p *peer, i uint32){
		"attach and detach": func(p *peer, i uint32) {
			p.eng.Out = amqp.AppendFrame(p.eng.Out, 0, 0, &amqp.Attach{Name: fmt.Sprint(i), Handle: 100, Role: amqp.RoleReceiver,
				Source: &amqp.Source{Address: amqp.Some(p.ownQueue(long))}})
			p.eng.Out = amqp.AppendFrame(p.eng.Out, 0, 0, &amqp.Detach{Handle: 100, Closed: true})
		},
		"a long default outcome": func(p *peer, i uint32) {
			p.eng.Out = amqp.AppendFrame(p.eng.Out, 0, 0, &amqp.Attach{Name: fmt.Sprint(i), Handle: 100, Role: amqp.RoleReceiver,
				Source: &amqp.Source{Address: amqp.Some(p.ownQueue("q")), DefaultOutcome: amqp.AppendRejected(nil, &amqp.Error{Condition: "x", Description: long})}})
			p.eng.Out = amqp.AppendFrame(p.eng.Out, 0, 0, &amqp.Detach{Handle: 100, Closed: true})
		},
		"anonymous messages to new queues": func(p *peer, i uint32) {
			transfer := &amqp.Transfer{Handle: 0, DeliveryID: amqp.Some(i), DeliveryTag: []byte{1}}
			p.eng.Out = amqp.AppendTransferFrame(p.eng.Out, 0, transfer, addressed(p.ownQueue(fmt.Sprint(i, long[:4000])), ""))
		},
	}
	for name, flood := range floods {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				g := newRig(t, func(o *Options) { o.Log = silent{} })
				broker, other := embeddedBroker(g), g.peer(asUser("bob"))
				hostile := []*peer{g.peer(asUser("eve")), g.peer(asUser("eve")), g.peer(asUser("eve"))}
				for _, p := range hostile {
					p.sender("")
					p.w.sink = func([]byte) {}
				}
				broker.w.fullAfter(0)
				start := time.Now()
				for i := uint32(0); i < 200 && time.Since(start) < time.Second; i++ {
					for _, p := range hostile {
						flood(p, i)
						p.pump()
					}
					g.awaitCore()
				}
				if n := broker.unwritten(); n < attachWindow/2 || n > 5*attachWindow {
					t.Errorf("%d bytes wait for the broker after %v, want a few windows of %d", n, time.Since(start), attachWindow)
				}
				before := broker.unwritten()
				start = time.Now()
				other.attach(amqp.RoleReceiver, amqp.Attach{Source: &amqp.Source{Address: amqp.Some(other.ownQueue(long))}})
				if g.run(); broker.unwritten() < before+len(long) {
					t.Error("another user's attach was not passed on")
				}
				if waited := time.Since(start); waited > 0 {
					t.Errorf("another user's attach waited for %v", waited)
				}
			})
		})
	}
}

// QUEUE 3.9: an answer frees its part of the window at once.
func TestAnsweredAttachesDoNotWait(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := newRig(t, func(o *Options) { o.Log = silent{} })
		embeddedBroker(g)
		p, start := g.peer(nil), time.Now()
		anonymous := p.sender("")
		for i := range 75 {
			long := fmt.Sprint(i, strings.Repeat("x", 4000))
			p.receiver(long, 1)
			p.receiver(p.ownQueue(long), 1)
			p.attach(amqp.RoleReceiver, amqp.Attach{Source: &amqp.Source{Address: amqp.Some("_topo/0/B/" + long)}}) // refused
			p.attach(amqp.RoleReceiver, amqp.Attach{Source: &amqp.Source{Address: amqp.Some(long)}}).l.Detach(true, nil)
			anonymous.transfer(&amqp.OutDelivery{Settled: true}, addressed(p.ownQueue(long), ""))
			g.run()
		}
		if waited := time.Since(start); waited > 0 {
			t.Errorf("the client waited for %v", waited)
		}
	})
}

// QUEUE 3.9
func TestRestrictedEdgeRouterIsPaced(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := newRig(t, func(o *Options) {
			o.Mode, o.Log = Interior, silent{}
			o.Admit = func(o *Opening) Admission {
				if o.Role != RoleEdge {
					return Admission{}
				}
				return Admission{Rights: &Rights{Group: "sites", Sources: address.NewList([]string{"work*"})}, Denials: &Denials{}}
			}
		})
		broker, p := embeddedBroker(g), g.peer(func(o *ConnOptions, _ *amqp.ConnConfig) { o.Role = RoleEdge })
		p.w.sink = func([]byte) {}
		broker.w.fullAfter(0)
		to := queuelink.Address{Host: queuelink.NewHost("R", "store"), Queue: "work" + strings.Repeat("x", 15000)}.String()
		for i, start := 0, time.Now(); i < 200 && time.Since(start) < time.Second; i++ {
			p.eng.Out = amqp.AppendFrame(p.eng.Out, 0, 0, &amqp.Attach{Name: fmt.Sprint(i), Handle: 100, Role: amqp.RoleReceiver, Source: &amqp.Source{Address: amqp.Some(to)}})
			p.eng.Out = amqp.AppendFrame(p.eng.Out, 0, 0, &amqp.Detach{Handle: 100, Closed: true})
			p.pump()
			g.awaitCore()
		}
		if n := broker.unwritten(); n < attachWindow/2 || n > 5*attachWindow {
			t.Errorf("%d bytes wait for the broker, want a few windows of %d", n, attachWindow)
		}
	})
}
