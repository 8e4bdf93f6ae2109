package topics

import (
	"fmt"
	"testing"
	"time"

	"qdrouter/amqp"
	. "qdrouter/tests/internal/client"
	. "qdrouter/tests/internal/testbed"
)

// This file has the scenarios in which a site must end with the retained values of a centre (QUEUE 7.15).

// startCentreAndShop starts a centre that forwards its prices to a shop. Each topic gets its settings.
func startCentreAndShop(t *Simulation, atCentre, atShop Attributes) (centre, shop *Router) {
	centre = Interior(t, "centre", StoreSection(t), retaining("topic", "prices", atCentre), Forwarding("subscription", "prices::shop", "shop.prices"))
	shop = Edge(t, "shop", StoreSection(t), retaining("topic", "shop.prices", atShop)).Join(centre)
	Start(centre, shop)
	return centre, shop
}

func awaitPrices(shop *Router, count any) {
	shop.T.Helper()
	shop.Agent(shop.T).Await("topic", "shop.prices", Attributes{"retainedCount": count})
}

// The shop's first copy stops at its limit. A value that it already has is then replaced by one that expires.
func TestValueExpiresWhileTheSiteCatchesUp(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		const count = 2000
		centre := Interior(t, "centre", StoreSection(t), retaining("topic", "prices"))
		shop := Edge(t, "shop", StoreSection(t), retaining("topic", "shop.prices", Attributes{"maxCount": 1})).Join(centre)
		Start(centre, shop)
		all := quotes("a1")
		for i := range count {
			m := Durable("other")
			m.ApplicationProperties = amqp.Map{{Key: "symbol", Value: i}}
			all = append(all, m)
		}
		out := centre.Connect(t).Sender(Named, "prices")
		out.Put(all...)
		centre.Agent(t).MustCreate("subscription", "prices::shop", Attributes{"forwardTo": "shop.prices"})
		awaitPrices(shop, 1)
		successor := quotes("a2")[0]
		successor.Header.TTL = amqp.Some[uint32](60_000)
		out.Put(successor)
		time.Sleep(2 * time.Minute)
		shop.Agent(t).Change("topic", "shop.prices", "maxCount", 2*count)
		time.Sleep(time.Minute)
		awaitPrices(shop, count)
		shop.Connect(t).Receiver("shop.prices").Fetch("other")
	})
}

// Two shops report to one topic. The end of one's value leaves the later value of the other.
func TestExpiryLeavesTheValueOfAnotherSource(t *testing.T) {
	t.Parallel()
	for _, by := range []string{"ttl", "defaultTtl"} {
		Simulated(t, by, func(t *Simulation) {
			m, settings := quotes("a1")[0], Attributes{}
			if by == "ttl" {
				m.Header.TTL = amqp.Some[uint32](60_000)
			} else {
				settings[by] = 60_000
			}
			centre := Interior(t, "centre", StoreSection(t), retaining("topic", "all"))
			one := Edge(t, "one", StoreSection(t), retaining("topic", "one.seen", settings), Forwarding("subscription", "one.seen::up", "all")).Join(centre)
			two := Edge(t, "two", StoreSection(t), retaining("topic", "two.seen"), Forwarding("subscription", "two.seen::up", "all")).Join(centre)
			Start(centre, one, two)
			time.Sleep(10 * time.Second)
			one.Connect(t).Sender(Named, "one.seen").Put(m)
			time.Sleep(30 * time.Second)
			quote(two, "two.seen", "a2")
			time.Sleep(time.Minute)
			expectValues(centre.Connect(t).Receiver("all"), "a2*")
		})
	}
}

// A wildcard subscription has the settings of a template, but its target gets the lifetime of the topic's values.
func TestForwardedValueEndsWithTheRetainedOne(t *testing.T) {
	t.Parallel()
	ttl := Attributes{"defaultTtl": 60_000}
	for name, c := range map[string]struct {
		template, topic Attributes
		remaining       int
	}{
		"only the template has a TTL": {ttl, nil, 1},
		"only the topic has a TTL":    {nil, ttl, 0},
	} {
		Simulated(t, name, func(t *Simulation) {
			centre := Interior(t, "centre", StoreSection(t), retaining("topic", "all"))
			one := Edge(t, "one", StoreSection(t), retaining("topicTemplate", "one", c.template), retaining("topic", "one.seen", c.topic),
				Forwarding("subscription", "one.*::up", "all")).Join(centre)
			Start(centre, one)
			quote(one, "one.seen", "a1")
			centre.Agent(t).Await("topic", "all", Attributes{"retainedCount": 1})
			time.Sleep(3 * time.Minute)
			centre.Agent(t).Await("topic", "all", Attributes{"retainedCount": c.remaining})
		})
	}
}

func TestWildcardWithoutRetainForwardsNoExpiry(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		centre := Interior(t, "centre", StoreSection(t), QueueSection("archive"))
		one := Edge(t, "one", StoreSection(t), Section("topicTemplate", Attributes{"prefix": "one"}), retaining("topic", "one.seen", Attributes{"defaultTtl": 60_000}),
			Forwarding("subscription", "one.*::up", "archive")).Join(centre)
		Start(centre, one)
		quote(one, "one.seen", "a1")
		time.Sleep(3 * time.Minute)
		centre.Agent(t).Await("queue", "archive", Attributes{"msgTotalEnqueues": 1})
	})
}

// A new defaultTtl applies only to later publishes, so new subscribers and sites still get the earlier value.
func TestValueThatIsOlderThanANewTTL(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		centre := Interior(t, "centre", StoreSection(t), retaining("topic", "prices"))
		shop := Edge(t, "shop", StoreSection(t), retaining("topic", "shop.prices")).Join(centre)
		Start(centre, shop)
		quote(centre, "prices", "a1")
		centre.Agent(t).Change("topic", "prices", "defaultTtl", 60_000)
		time.Sleep(2 * time.Minute)
		centre.Agent(t).MustCreate("subscription", "prices::shop", Attributes{"forwardTo": "shop.prices"})
		time.Sleep(2 * time.Minute)
		expectValues(centre.Connect(t).Receiver("prices"), "a1*")
		expectValues(shop.Connect(t).Receiver("shop.prices"), "a1*")
	})
}

func TestSiteLosesAValueAfterTheDefaultTTLOfTheCentre(t *testing.T) {
	t.Parallel()
	for _, isDown := range []bool{false, true} {
		Simulated(t, fmt.Sprint("the centre is down ", isDown), func(t *Simulation) {
			centre, shop := startCentreAndShop(t, Attributes{"defaultTtl": 60_000}, nil)
			quote(centre, "prices", "a1", "b1")
			time.Sleep(40 * time.Second)
			quote(centre, "prices", "b2")
			awaitPrices(shop, 2)
			if isDown {
				centre.Process.Kill()
				time.Sleep(25 * time.Second)
				Start(centre)
			} else {
				time.Sleep(25 * time.Second)
			}
			awaitPrices(shop, 1)
			expectValues(shop.Connect(t).Receiver("shop.prices"), "b2*")
		})
	}
}

func TestDuplicateWindowKeepsNoChangeFromTheSite(t *testing.T) {
	t.Parallel()
	for name, identify := range map[string]func(m *amqp.Message, id string){
		"message-id": func(m *amqp.Message, id string) { m.Properties = &amqp.Properties{MessageID: id} },
		"property": func(m *amqp.Message, id string) {
			m.ApplicationProperties = append(m.ApplicationProperties, amqp.MapEntry{Key: "x-opt-qd-duplicate-id", Value: id})
		},
	} {
		start := func(t *Simulation) (centre, shop *Router) {
			window := Attributes{"duplicateWindow": 100}
			centre, shop = startCentreAndShop(t, window, window)
			messages := quotes("a1", "b1")
			for i, m := range messages {
				identify(m, fmt.Sprint(i))
			}
			centre.Connect(t).Sender(Named, "prices").Put(messages...)
			awaitPrices(shop, 2)
			return centre, shop
		}
		Simulated(t, name+", a purge at the centre", func(t *Simulation) {
			centre, shop := start(t)
			centre.Agent(t).Must("PURGE", "queue", "prices", Attributes{"selector": "symbol = 'a'"})
			time.Sleep(time.Second)
			expectValues(shop.Connect(t).Receiver("shop.prices"), "b1*")
		})
		Simulated(t, name+", a new subscription after a purge at the shop", func(t *Simulation) {
			centre, shop := start(t)
			shop.Agent(t).Must("PURGE", "queue", "shop.prices", Attributes{"selector": "symbol = 'a'"})
			centre.Agent(t).MustCreate("subscription", "prices::again", Attributes{"forwardTo": "shop.prices"})
			time.Sleep(time.Second)
			expectValues(shop.Connect(t).Receiver("shop.prices"), "b1*", "a1*")
		})
	}
}

// The centre never has more than three values. The deletion that has made space for d is replaced by a new value of b.
func TestNewKeyDoesNotBlockADeletionAtAFullSite(t *testing.T) {
	t.Parallel()
	purge := func(centre *Router, key string) {
		centre.Agent(centre.T).Must("PURGE", "queue", "prices", Attributes{"selector": "symbol = '" + key + "'"})
	}
	for name, tt := range map[string]struct {
		remove  func(centre *Router, key string)
		crashes bool
	}{
		"purged":                 {remove: purge},
		"purged, before a crash": {remove: purge, crashes: true},
		"deleted by a publisher": {remove: func(centre *Router, key string) { quote(centre, "prices", key+"-") }},
	} {
		Simulated(t, name, func(t *Simulation) {
			limit := Attributes{"maxCount": 3}
			centre, shop := startCentreAndShop(t, limit, limit)
			quote(centre, "prices", "a1", "b1", "c1")
			awaitPrices(shop, 3)
			shop.Process.Terminate(t)
			tt.remove(centre, "b")
			urgent := quotes("d1")[0]
			urgent.Header.Priority = amqp.Some[uint8](9)
			centre.Connect(t).Sender(Named, "prices").Put(urgent)
			tt.remove(centre, "a")
			quote(centre, "prices", "b2")
			if tt.crashes {
				KillAndWait(centre)
				Start(centre)
			}
			Start(shop)
			time.Sleep(time.Minute)
			expectValues(shop.Connect(t).Receiver("shop.prices"), "c1*", "d1*", "b2*")
		})
	}
}

func TestChangesForAnAbsentSiteCannotBeRemoved(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		centre, shop := startCentreAndShop(t, nil, nil)
		quote(centre, "prices", "a1", "b1")
		awaitPrices(shop, 2)
		shop.Process.Terminate(t)
		quote(centre, "prices", "a2", "b-")
		manager := centre.Agent(t)
		manager.MustCreate("queue", "other", nil)
		for _, request := range []struct {
			operation string
			arguments Attributes
		}{{"PURGE", nil}, {"PURGE", Attributes{"selector": "symbol = 'a'"}}, {"MOVE", Attributes{"to": "other"}}} {
			_, err := manager.Call(request.operation, "queue", "prices::shop", request.arguments)
			t.ExpectError(err, "forwards retained values")
		}
		Start(shop)
		time.Sleep(time.Minute)
		expectValues(shop.Connect(t).Receiver("shop.prices"), "a2*")
	})
}
