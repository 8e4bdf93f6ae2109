package router

import (
	"strings"
	"testing"

	"qdrouter/amqp"
)

// A commit is not sent after a message of its transaction has been dropped. The id has the length of those of Artemis.
func TestRoutedCommitOfLostWork(t *testing.T) {
	for _, how := range []string{"waits", "comes later"} {
		t.Run(how, func(t *testing.T) {
			g, client, container := routed(t)
			container.onAttach = func(e *end) {
				e.l.Attach(&amqp.Attach{Source: e.answer.Source, Target: e.answer.Target, Coordinator: e.answer.Coordinator})
				e.l.Grant(10)
			}
			g.r.SetLinkRouting(routeCommits{routeTo{g, container}})
			queue, far := routedSender(t, client, container)
			coordinator := client.attach(amqp.RoleSender, amqp.Attach{Source: &amqp.Source{}, Coordinator: &amqp.Coordinator{}})
			g.run()
			farCoordinator := container.routerLinks[1]
			coordinator.send("declare")
			far.l.Choked = true // the receiver revokes its credit
			far.l.FlowDue()
			g.run()
			wantBodies(t, farCoordinator, "declare")

			id := []byte(strings.Repeat("x", 36))
			state := amqp.AppendValue(nil, amqp.Described{Descriptor: uint64(amqp.CodeTransactionalState), Value: amqp.List{id}})
			queue.transfer(&amqp.OutDelivery{State: state}, plain("published"))
			if g.run(); how == "comes later" {
				far.close()
			}
			discharge := amqp.Message{Body: amqp.Described{Descriptor: uint64(amqp.CodeDischarge), Value: amqp.List{id, false}}}
			commit := coordinator.transfer(&amqp.OutDelivery{}, discharge.Append(nil))
			if g.run(); how == "waits" {
				far.close()
			}
			g.run()
			wantBodies(t, farCoordinator, "declare")
			wantDispositions(t, []*sent{commit}, `rejected amqp:transaction:rollback "the link to the coordinator was lost before this request was sent" settled`)
		})
	}
}
