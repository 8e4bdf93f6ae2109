package sim

import (
	"fmt"
	"time"

	. "qdrouter/tests/internal/client"
	"qdrouter/tests/internal/history"
	. "qdrouter/tests/internal/testbed"
)

// addWildcards adds subscribers that reach a template's topic through wildcards.
func addWildcards(r *run) {
	templates := r.templates
	r.templates = true
	topic := r.declare(r.place(!Chance(r.random, 3)), history.Topic, "signals", nil)
	r.templates = templates
	r.addProducers(production{to: topic})
	r.addApp("wildcard-subscriber", &r.reading, func(a *app) {
		subscribeDurably(a, &subscription{topic: topic, wildcard: "signals.*", name: a.name + "-1"})
	})
	r.addApp("transient-wildcard-subscriber", &r.reading, func(a *app) { subscribeTransiently(a, topic, "signals.#") })
	shared := &subscription{topic: topic, wildcard: "signals.#.1", name: "wildcard-workers", shared: true}
	for i := range Pick(r.random, 0, 2) {
		r.addApp(fmt.Sprint("shared-wildcard-subscriber", i), &r.reading, func(a *app) { subscribeDurably(a, shared) })
	}
}

// addDeclaredSubscription adds the consumers of a subscription that is in the configuration, and so gets every message.
func addDeclaredSubscription(r *run) {
	at := r.place(!Chance(r.random, 3))
	topic := r.declare(at, history.Topic, "invoices", nil)
	at.addSection("subscription", Attributes{"topic": r.fullName(topic.Name), "name": "billing"})
	r.addProducers(production{to: topic})
	r.addReader(&history.Reader{Name: topic.Name + "::billing", Of: topic, Durable: true}, 1+r.random.IntN(2), &r.reading, nil)
}

// addAbandoningSubscriber adds a durable subscriber that never closes a link. It just stops using it, and attaches on a new connection.
func addAbandoningSubscriber(r *run) {
	topic := r.declare(r.place(!Chance(r.random, 3)), history.Topic, "alerts", nil)
	r.addProducers(production{to: topic})
	sub := &subscription{topic: topic, name: "pager"}
	r.addApp("abandoning-subscriber", &r.reading, func(a *app) {
		c := a.chooseConsumption()
		c.stay = 20 * time.Second
		for emptied := false; !emptied; {
			a.try(func(*Session) {
				for !emptied {
					l := sub.attach(a, DialAs(a, a.node.appPort, a.name).Session())
					if emptied = a.consume(l, sub.reader, c); emptied {
						sub.markEmptied()
						l.Suspend()
					}
					time.Sleep(3 * time.Second) // its acknowledgements arrive
				}
			})
		}
	})
}
