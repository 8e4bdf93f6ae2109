//go:build interop

package interop

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/Azure/go-amqp"

	frames "qdrouter/tests/internal/client"
	"qdrouter/tests/internal/standard"
	"qdrouter/tests/internal/testbed"
)

// portablePrograms are the programs that need nothing but plain queues, and so can run on every standard deployment.
var portablePrograms = []string{
	"JMS workers", "JMSContext", "transacted JMSContext", "JMS selector and browser", "Proton", "Proton transactions", "one-message workers", "large message",
	"JMS batches",
}

// compareDeployments runs programs at each entrance of the standard deployments, and at the broker itself. A pair is in front of this
// broker. The embedded brokers of the other deployments must agree with Artemis, which has the features of all the programs.
func (c *comparison) compareDeployments(t *testing.T) {
	for _, kind := range standard.Kinds {
		if kind == standard.Pair || c.kind == "artemis" {
			t.Run(string(kind), func(t *testing.T) { c.compareDeployment(t, kind) })
		}
	}
}

func (c *comparison) compareDeployment(t *testing.T, kind standard.Kind) {
	d := standard.New(t, kind, func() standard.ExternalBroker {
		b := standard.ExternalBroker{Port: c.broker.Port(), Prefix: c.prefix}
		if c.kind == "activemq" { // routers do not know this product
			b.AutoLink = frames.Attributes{"mode": "queue"}
		}
		return b
	})
	chosen := slices.DeleteFunc(slices.Concat(programs, autoLinkPrograms), func(p program) bool {
		return !slices.Contains(portablePrograms, p.name) || !p.runsAt(c.kind)
	})
	var visits [][]*visit // for each program: the direct one, and one for each entrance
	for i, p := range chosen {
		visits = append(visits, c.visitsOfDeployment(t, d, i, p))
	}
	var outage *visit
	if kind == standard.Pair {
		outage = c.visitsOfDeployment(t, d, len(chosen), program{})[1]
	}
	d.Start()
	for i, p := range chosen {
		t.Run(p.name, func(t *testing.T) {
			var reference string
			for j, v := range visits[i] {
				v.T = t
				got := p.run(v)
				if j == 0 {
					reference = got
				}
				if !strings.Contains(got, p.shows) || got != reference {
					t.Errorf("%s: %s, want it to show %s\ndirect: %s", v.queue, got, p.shows, reference)
				}
			}
		})
	}
	if outage != nil {
		t.Run("loss of each router", func(t *testing.T) { loseEachRouter(t, d, *outage) })
	}
}

// loseEachRouter kills each router of a pair while its consumer holds messages. The other router must deliver those, keep its
// sender, and commit batches if the broker has transactions.
func loseEachRouter(t *testing.T, d *standard.Deployment, v visit) {
	v.T = t
	for _, routers := range d.Entrances {
		lost, survivor := v, v
		lost.entrance = routers[0].Clients
		survivor.entrance = routers[1].Clients
		sender := survivor.produce(survivor.connect(""), v.queue)
		lost.fill(20)
		holder := lost.consume(lost.connect(""), &amqp.ReceiverOptions{Credit: 20})
		for range 20 {
			lost.next(holder)
		}
		routers[0].Process.Kill()
		if repeats := survivor.commands(v.jms, "collect Q 20"); repeats != "[0]" {
			t.Errorf("%s messages came twice through the other router", repeats)
		}
		for i := range 20 {
			if got := survivor.send(sender, fmt.Sprint(i)); got != "ok" {
				t.Fatalf("a send through the other router: %s", got)
			}
		}
		if v.kind == "rabbitmq" {
			survivor.commands(v.jms, "receive Q 20 auto")
		} else {
			survivor.commands(v.jms, "batches Q 20")
		}
		testbed.Start(routers[0])
		d.AwaitWhole()
	}
}

// visitsOfDeployment declares a program's queues, and returns its direct visit and one for each entrance. A deployment with several brokers
// has all queues of a visit at the same one, because a transaction cannot span them.
func (c *comparison) visitsOfDeployment(t *testing.T, d *standard.Deployment, number int, p program) (visits []*visit) {
	for i := range 1 + len(d.Entrances) {
		name := fmt.Sprint("standard.", d.Kind, ".", number, ".", i)
		names := []string{name}
		if p.node.twice {
			names = append(names, name+"-2")
		}
		v := (&visit{T: t, comparison: c}).atBroker(name)
		if i == 0 || d.Kind == standard.Pair {
			for _, name := range names {
				v.atBroker(name).declare()
			}
		}
		if i > 0 {
			d.AddQueues(names...)
			v.queue = name
			v.entrance = d.Entrances[i-1][0].Clients
		}
		visits = append(visits, v)
	}
	return visits
}
