package sim

import (
	"fmt"
	"math/rand/v2"
	"testing"
	"time"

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
			l := s.Sender(kind, queue.Name)
			for len(sent) < 70*limitedRate {
				l.AwaitCredit()
				sent = append(sent, time.Now())
				a.sendOne(l, &history.Send{To: queue})
			}
		}) {
		}
	})
	r.apps[len(r.apps)-1].node, r.workloads = n, append(r.workloads, "limited sender")
	return &sent
}

// SEC 9.1: on a random network a limited sender loses nothing and stays below its limit. Without faults, it reaches that limit.
func TestLimitedSender(t *testing.T) {
	t.Parallel()
	forEachSeed(t, 4, func(t *testing.T, seed uint64) {
		Simulate(t, time.Millisecond, func(s *Simulation) {
			r := newRun(s, rand.New(rand.NewPCG(seed, 1)), "")
			r.faultless = seed%2 == 0
			sent := addLimitedSender(r)
			r.execute()
			if violations := r.history.Check(); len(violations) > 0 {
				s.Errorf("seed %d: %s%s", seed, r.describe(), examples(violations))
			}
			busiest, first := 0, 0
			for last, at := range *sent {
				for at.Sub((*sent)[first]) >= time.Minute {
					first++
				}
				busiest = max(busiest, last-first+1)
			}
			if r.faultless || busiest > 60*limitedRate {
				ExpectNear(s, "messages in the busiest minute", busiest, 60*limitedRate)
			}
		})
	})
}
