package router

import (
	"strings"
	"testing"

	"qdrouter/amqp"
	"qdrouter/internal/queuelink"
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

func (x *routedTransaction) startWork() *sending {
	state := amqp.AppendValue(nil, amqp.Described{Descriptor: uint64(amqp.CodeTransactionalState), Value: amqp.List{longID}})
	return x.sender.start(&amqp.OutDelivery{State: state})
}

func (x *routedTransaction) publish() { x.startWork().last(plain("published")) }

// detachUnseen makes the container detach the sender's link, while the client reads and writes nothing.
func (x *routedTransaction) detachUnseen() {
	x.far.l.Detach(true, nil)
	for range 3 {
		x.container.pump()
		x.g.awaitCore()
		x.g.awaitFlushers()
	}
}

func commitOf(id []byte) []byte {
	m := amqp.Message{Body: amqp.Described{Descriptor: uint64(amqp.CodeDischarge), Value: amqp.List{id, false}}}
	return m.Append(nil)
}

// A commit is not sent after a message of its transaction has been dropped.
func TestRoutedCommitOfLostWork(t *testing.T) {
	for _, how := range []string{"waits", "comes later", "is long"} {
		t.Run(how, func(t *testing.T) {
			x := newRoutedTransaction(t)
			x.publish()
			if x.g.run(); how == "comes later" {
				x.far.close()
			}
			var head []byte
			if how == "is long" {
				head = (&amqp.Properties{Subject: amqp.Some(strings.Repeat("x", 5000))}).Append(nil)
			}
			commit := x.coordinator.transfer(&amqp.OutDelivery{}, append(head, commitOf(longID)...))
			if x.g.run(); how != "comes later" {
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
	x.detachUnseen()
	x.g.run()
	wantDispositions(t, []*sent{vetoed},
		`rejected amqp:transaction:rollback "a message of the transaction was sent on a link that the router had detached" settled`)
	wantDispositions(t, []*sent{next})
}

// The link ends when the router has too little of a message to forward it.
func TestRoutedCommitOfAnIncompleteMessage(t *testing.T) {
	begin := func(t *testing.T) (*routedTransaction, *sending, []byte) {
		x, m := newRoutedTransaction(t), plain("published")
		d := x.startWork()
		d.more(m[:2])
		x.g.run()
		return x, d, m[2:]
	}
	t.Run("the rest crosses the detach", func(t *testing.T) {
		x, d, rest := begin(t)
		d.last(rest)
		commit := x.coordinator.transfer(&amqp.OutDelivery{}, commitOf(longID))
		x.detachUnseen()
		x.g.run()
		wantDispositions(t, []*sent{commit},
			`rejected amqp:transaction:rollback "a message of the transaction was sent on a link that the router had detached" settled`)
	})
	t.Run("the rest is never sent", func(t *testing.T) {
		x, _, _ := begin(t)
		x.far.close()
		x.sender.close()
		commit := x.coordinator.transfer(&amqp.OutDelivery{}, commitOf(longID))
		x.g.run()
		wantDispositions(t, []*sent{commit},
			`rejected amqp:transaction:rollback "a link ended in the middle of one of the transaction's messages" settled`)
	})
}

// Some brokers give the next transaction the same id.
func TestRoutedCommitWithTheIDOfAFailedTransaction(t *testing.T) {
	x := newRoutedTransaction(t)
	x.startWork().more(plain("published")[:2])
	x.g.run()
	x.sender.close()
	x.farCoordinator.sendDisposition(0, 0, amqp.AppendValue(nil, amqp.Described{Descriptor: uint64(amqp.CodeDeclared), Value: amqp.List{longID}}), true)
	commit := x.coordinator.transfer(&amqp.OutDelivery{}, commitOf(longID))
	x.g.run()
	wantDispositions(t, []*sent{commit})
	if len(x.farCoordinator.bodies()) != 2 {
		t.Error("the commit has not been sent")
	}
}

// Proton would take released for success.
func TestRoutedCommitWithoutMemoryIsRejected(t *testing.T) {
	x := newRoutedTransaction(t)
	x.g.r.SetMessageMemory(1 << 20)
	for range 8 {
		x.sender.send(strings.Repeat("x", 200<<10))
	}
	x.g.run()
	commit, d := commitOf(longID), x.coordinator.start(&amqp.OutDelivery{})
	d.more(commit[:5])
	d.last(commit[5:])
	x.g.run()
	if len(d.dispositions) != 1 || !strings.HasPrefix(d.dispositions[0], "rejected amqp:resource-limit-exceeded") {
		t.Errorf("dispositions %q", d.dispositions)
	}
}

func TestRoutedCommandIsBounded(t *testing.T) {
	x := newRoutedTransaction(t)
	command := x.coordinator.transfer(&amqp.OutDelivery{}, commitOf(make([]byte, 4*queuelink.MaxRoutedRequest)))
	x.g.run()
	wantBodies(t, x.farCoordinator, "declare")
	wantDispositions(t, []*sent{command},
		`rejected amqp:link:message-size-exceeded "Message size exceeded: this address accepts at most 65536 bytes" settled`)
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
		lc := x.container.c.lock()
		defer lc.unlock()
		lc.forEachLink(func(l *link) {
			if l.isRouted() && !l.pair.toCoordinator {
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
