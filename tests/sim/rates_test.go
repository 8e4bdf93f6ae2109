package sim

import (
	"fmt"
	"testing"
	"time"

	"qdrouter/internal/testkit/testsize"
	. "qdrouter/tests/internal/client"
	"qdrouter/tests/internal/history"
	. "qdrouter/tests/internal/testbed"
)

// limitedRate is the limit of addLimitedSender, in messages a second.
const limitedRate = 5

// addLimitedSender adds an edge router with a sender that is always at its limit, beside ordinary producers of the same queue. The result
// has the time of each of its sends once the run has ended.
func addLimitedSender(r *run) *[]time.Time {
	queue := r.declare(r.place(true), history.Queue, "limited", nil)
	r.addProducers(production{to: queue})
	r.addConsumers(queue, 3, &r.reading, nil)
	n := r.add(Edge(r, "limiting", LimitedPolicy(fmt.Sprint(`"maxMessagesPerSecond": `, limitedRate))...))
	r.connect(n, r.nodes[0])
	n.appPort = n.Clients
	port, kind := n.Listen(Attributes{"policyVhost": "limited"}), Pick(r.random, SenderKinds...)
	var sent []time.Time
	r.addApp("limited-sender", &r.sending, func(a *app) {
		for !a.tryAtPort(n, port, func(s *Session) {
			out := a.outbox(s.Sender(kind, queue.Name))
			for len(sent) < 70*limitedRate {
				out.AwaitCredit()
				sent = append(sent, time.Now())
				out.post(&history.Send{To: queue})
			}
			out.awaitOutcomes()
		}) {
		}
	}).node = n
	r.workloads = append(r.workloads, "limited sender")
	return &sent
}

// SEC 9.1: on a random network a limited sender loses nothing and stays below its limit. Without faults, it reaches that limit.
func TestLimitedSender(t *testing.T) {
	testsize.Long(t)
	t.Parallel()
	forEachSeed(t, 4, func(t *testing.T, seed uint64) {
		var sent *[]time.Time
		faultless := seed%2 == 0
		simulateSeed(t, seed, "", func(r *run) { r.faultless, sent = faultless, addLimitedSender(r) })
		busiest, first := 0, 0
		for last, at := range *sent {
			for at.Sub((*sent)[first]) >= time.Minute {
				first++
			}
			busiest = max(busiest, last-first+1)
		}
		if faultless || busiest > 60*limitedRate {
			ExpectNear(t, "messages in the busiest minute", busiest, 60*limitedRate)
		}
	})
}
