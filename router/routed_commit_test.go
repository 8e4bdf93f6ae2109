package router

import (
	"strings"
	"testing"

	"qdrouter/amqp"
)

// A routedTransaction is that of a client whose messages wait in the router, because their receiver has revoked its credit.
type routedTransaction struct {
	g                           *rig
	client, container           *peer
	sender, far                 *end
	coordinator, farCoordinator *end
}

func newRoutedTransaction(t *testing.T) *routedTransaction {
	g, client, container := routed(t)
	container.onAttach = func(e *end) {
		e.l.Attach(&amqp.Attach{Source: e.answer.Source, Target: e.answer.Target, Coordinator: e.answer.Coordinator})
		e.l.Grant(10)
	}
	g.r.SetLinkRouting(routeCommits{routeTo{g, container}})
	x := &routedTransaction{g: g, client: client, container: container}
	x.sender, x.far = routedSender(t, client, container)
	x.coordinator = client.attachOn(client.begin(), amqp.RoleSender, amqp.Attach{Source: &amqp.Source{}, Coordinator: &amqp.Coordinator{}})
	g.run()
	x.farCoordinator = container.routerLinks[1]
	x.coordinator.send("declare")
	x.far.l.Choked = true
	x.far.l.FlowDue()
	g.run()
	return x
}

// longID has the length of the transaction ids of Artemis.
var longID = []byte(strings.Repeat("x", 36))

func (x *routedTransaction) publish() {
	state := amqp.AppendValue(nil, amqp.Described{Descriptor: uint64(amqp.CodeTransactionalState), Value: amqp.List{longID}})
	x.sender.transfer(&amqp.OutDelivery{State: state}, plain("published"))
}

func commitOf(id []byte) []byte {
	m := amqp.Message{Body: amqp.Described{Descriptor: uint64(amqp.CodeDischarge), Value: amqp.List{id, false}}}
	return m.Append(nil)
}

// A commit is not sent after a message of its transaction has been dropped.
func TestRoutedCommitOfLostWork(t *testing.T) {
	for _, how := range []string{"waits", "comes later"} {
		t.Run(how, func(t *testing.T) {
			x := newRoutedTransaction(t)
			x.publish()
			if x.g.run(); how == "comes later" {
				x.far.close()
			}
			commit := x.coordinator.transfer(&amqp.OutDelivery{}, commitOf(longID))
			if x.g.run(); how == "waits" {
				x.far.close()
			}
			x.g.run()
			wantBodies(t, x.farCoordinator, "declare")
			wantDispositions(t, []*sent{commit},
				`rejected amqp:transaction:rollback "the link to the coordinator was lost before this request was sent" settled`)
		})
	}
}

// The commit of a message that crosses the detach is vetoed, and that of the next transaction is not.
func TestRoutedCommitCrossesADetach(t *testing.T) {
	x := newRoutedTransaction(t)
	x.publish()
	vetoed := x.coordinator.transfer(&amqp.OutDelivery{}, commitOf(longID))
	next := x.coordinator.transfer(&amqp.OutDelivery{}, commitOf([]byte("next")))
	x.far.l.Detach(true, nil)
	for range 3 { // the client's frames stay unread
		x.container.pump()
		x.g.awaitCore()
		x.g.awaitFlushers()
	}
	x.g.run()
	wantDispositions(t, []*sent{vetoed},
		`rejected amqp:transaction:rollback "a message of the transaction was sent on a link that the router had detached" settled`)
	wantDispositions(t, []*sent{next})
}

func TestRoutedCommitInTwoFramesWaits(t *testing.T) {
	x := newRoutedTransaction(t)
	x.publish()
	x.g.run()
	commit, d := commitOf(longID), x.coordinator.start(&amqp.OutDelivery{})
	d.sendSome(commit[:5], false)
	x.g.run()
	d.last(commit[5:])
	x.g.run()
	wantBodies(t, x.farCoordinator, "declare")
	x.far.l.Choked = false
	x.far.grant(1)
	wantBodies(t, x.far, "published")
	if len(x.farCoordinator.bodies()) != 2 {
		t.Error("the commit has not followed its message")
	}
}

// A commit waits for a message in the lane of another session.
func TestRoutedCommitWaitsForALane(t *testing.T) {
	x := newRoutedTransaction(t)
	block := func(n int) { // stands for another link whose transfer waits for the session window
		c := x.container.c.lock()
		defer c.unlock()
		c.forEachLink(func(l *link) {
			if l.pair != nil && !l.pair.toCoordinator {
				l.sess.lane.blockers += n
			}
		})
	}
	block(1)
	x.publish()
	x.coordinator.transfer(&amqp.OutDelivery{}, commitOf(longID))
	x.g.run()
	block(-1)
	wantBodies(t, x.farCoordinator, "declare")
}
