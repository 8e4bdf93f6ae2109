package topics

import (
	"testing"
	"time"

	. "qdrouter/tests/internal/client"
	"qdrouter/tests/internal/standin"
	. "qdrouter/tests/internal/testbed"
)

// This file tests RT L40a: the routers A and B have the same connector and link routes to a broker.

const splitReport = `(?i)fail.*Routers A and B route the receivers of news to one broker under different container ids`

func startPair(t *Simulation, brokerPort int, connector Attributes) (a, b *Router) {
	sections := []string{BrokerConnector("broker", brokerPort, connector)}
	for _, direction := range []string{"in", "out"} {
		sections = append(sections, Section("linkRoute", Attributes{"prefix": "news", "direction": direction, "connection": "broker"}))
	}
	a = Interior(t, "A", sections...)
	b = Interior(t, "B", sections...).Join(a)
	Start(a, b)
	time.Sleep(time.Minute)
	return a, b
}

func TestDoctorFailsForAPairThatSplitsSubscriptions(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		product        string
		connector      Attributes
		want, unwanted string
	}{
		"the routers' ids":               {standin.Artemis, nil, splitReport, "share its durable"},
		"an unknown broker":              {"other", nil, splitReport, "share its durable"},
		"one id":                         {standin.Artemis, Attributes{"containerId": "A"}, "share its durable subscriptions", splitReport},
		"a broker without subscriptions": {standin.RabbitMQ, nil, "", "subscription"},
	} {
		Simulated(t, name, func(t *Simulation) {
			_, b := startPair(t, t.ExternalBroker(standin.Options{Name: "X", Product: c.product}).Port, c.connector)
			t.ExpectReport(b, "doctor", c.want, c.unwanted)
		})
	}
}

// The subscription is created under the default id of A, which B then adopts as --doctor advises.
func TestPairWithOneContainerIDKeepsASubscription(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		broker := Standalone(t, TopicSection("news"))
		port := broker.Listen(Attributes{"role": "broker"})
		Start(broker)
		a, b := startPair(t, port, nil)
		subscribe := func(at *Router) *Receiver {
			return DialAs(t, at.Clients, "billing").Session().Receiver("news", DurableSubscriber("invoices"))
		}
		subscribe(a).ExpectAttached()
		b.ReplaceSection(BrokerConnector("broker", port, nil), BrokerConnector("broker", port, Attributes{"containerId": a.ID}))
		b.Reload()
		a.Process.Kill()
		time.Sleep(time.Minute)
		b.Publish("news", "meanwhile")
		subscribe(b).ExpectOnly("meanwhile")
	})
}
