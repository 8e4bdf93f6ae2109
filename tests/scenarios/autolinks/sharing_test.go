package autolinks

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"qdrouter/amqp"
	. "qdrouter/tests/internal/client"
	"qdrouter/tests/internal/standin"
	. "qdrouter/tests/internal/testbed"
)

// TestWhichAutoLinksArePrivate tests QUEUE 12.1.
func TestWhichAutoLinksArePrivate(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		product, mode, distribution string
		topic                       bool
		out, in                     any // sharedReason
	}{
		"Artemis":             {standin.Artemis, "auto", "balanced", false, nil, nil},
		"RabbitMQ":            {standin.RabbitMQ, "auto", "balanced", false, nil, nil},
		"closest":             {standin.RabbitMQ, "auto", "closest", false, nil, nil},
		"closest, mode queue": {standin.RabbitMQ, "queue", "closest", false, nil, nil},
		"other":               {"other", "auto", "balanced", false, "product", "product"},
		"other, mode queue":   {"other", "queue", "balanced", false, nil, nil},
		"mode shared":         {standin.Artemis, "shared", "balanced", false, "mode", "mode"},
		"multicast":           {standin.Artemis, "queue", "multicast", false, "address", "address"},
		"topic":               {standin.Artemis, "auto", "balanced", true, nil, "topic"},
		"topic, mode queue":   {standin.Artemis, "queue", "balanced", true, nil, "topic"},
		"stream":              {standin.RabbitMQ, "auto", "balanced", true, nil, "topic"},
	} {
		forWays(t, name, phasedWays, func(n *network) {
			for _, r := range n.routers {
				r.ReplaceSection(waypoint, Section("address", Attributes{"prefix": jobs, "waypoint": true, "distribution": c.distribution}))
			}
			b := n.ExternalBroker(standin.Options{Name: "X", Product: c.product, Defaults: standin.Settings{Topic: c.topic}})
			n.far.LinkTo(b, jobs, Attributes{"mode": c.mode, "externalAddress": "stored"})
			n.start()
			x := n.startTraffic(Named, 50*time.Millisecond)
			n.expect("repeats", x.finish(), 0)
			n.expect("arrivals", len(b.Stats("stored").Arrived), len(x.sent))
			for name, reason := range map[string]any{"X.out": c.out, "X.in": c.in} {
				n.expectSharing(name, reason)
				n.expectPrivateLinks(name, map[any]int{nil: 1}[reason])
			}
		})
	}
}

func (n *network) expectPrivateLinks(autoLink string, count int) {
	n.Helper()
	n.far.Agent(n).Await("router.config.autoLink", autoLink, Attributes{"privateLinks": count})
}

func TestPairCreatesAQueue(t *testing.T) {
	everyWay(t, func(n *network) {
		b := n.ExternalBroker(standin.Options{Name: "X", Product: standin.Artemis, CreatesTopics: true})
		n.far.LinkTo(b, jobs, nil)
		n.start()
		n.sender(Named).Put(Numbered(5)...)
		n.far.Process.Terminate(n)
		Start(n.far)
		converge()
		n.near.ExpectQueued(jobs, Numbers(0, 5)...)
	})
}

// TestEarlyConsumerFetchesNoSurplus attaches before its router knows of the queue (QUEUE 12.4).
func TestEarlyConsumerFetchesNoSurplus(t *testing.T) {
	t.Parallel()
	for name, begin := range map[string]func(*network, *standin.Broker) func(){
		"cold start": func(n *network, _ *standin.Broker) func() {
			Start(n.routers...)
			return Nothing
		},
		"late broker": func(n *network, b *standin.Broker) func() {
			b.Kill()
			n.start()
			return b.Start
		},
		"restart": func(n *network, _ *standin.Broker) func() {
			n.start()
			kill(n.near)()
			return Nothing
		},
		"late network": func(n *network, _ *standin.Broker) func() {
			defer n.start()
			return n.CutOff(n.near)
		},
	} {
		forWays(t, name, ways, func(n *network) {
			b := n.addBroker("X", n.far, standin.Settings{}, nil)
			b.Put(jobs, Numbered(10)...)
			end := begin(n, b)
			l := n.receiver()
			l.Grant(1)
			converge()
			end()
			l.Expect("0")
			converge()
			s := b.Stats(jobs)
			n.expect("held, returns and credit", []int{s.Held, s.Returns, s.Credit}, []int{1, 0, 0})
		})
	}
}

// TestOtherAutoLinkIsNotMissed adds a broker without private links, and removes it again (QUEUE 12.3).
func TestOtherAutoLinkIsNotMissed(t *testing.T) {
	t.Parallel()
	for at, ways := range [][]way{phasedWays, phasedWays[2:]} {
		for _, kind := range SenderKinds {
			forWays(t, fmt.Sprint("router ", at, "/", kind), ways, func(n *network) {
				b, r := n.startWith(standin.Settings{}, nil), n.routers[at]
				x, before := n.startTraffic(kind, 20*time.Millisecond), slices.Clone(r.Sections)
				other := n.addBroker("Y", r, standin.Settings{}, Attributes{"mode": "shared"})
				r.Reload()
				time.Sleep(10 * time.Second)
				n.expect("repeats", x.finish(), 0)
				n.expect("the other broker is used", len(other.Stats(jobs).Arrived) > 0, true)
				n.expectSharing("X.in", "network")
				n.expectSharing("X.out", "network")
				b.Put(jobs, Text("shared"))
				x.consumer.Expect("shared")

				r.Sections = before
				r.Reload()
				converge()
				n.expectPrivateLinks("X.in", 1)
				x.consumer.Detach()
				n.expectNoPrefetch(b)
			})
		}
	}
}

// expectNoPrefetch checks that a worker's message is the only one that leaves an empty queue.
func (n *network) expectNoPrefetch(b *standin.Broker) {
	n.Helper()
	rest()
	before := b.Stats(jobs).Returns
	n.sender(Named).Put(Numbered(10)...)
	n.receiver().Fetch("0")
	rest()
	n.expect("held and returns", []int{b.Stats(jobs).Held, b.Stats(jobs).Returns - before}, []int{1, 0})
}

// TestServiceIsNotMissed attaches a service to both sides of the waypoint (QUEUE 12.3).
func TestServiceIsNotMissed(t *testing.T) {
	t.Parallel()
	forWays(t, "", remoteWays, func(n *network) {
		b := n.startWith(standin.Settings{}, nil)
		sender, consumer, s := n.sender(Named), n.receiver(), n.routers[1].Connect(n)
		consumer.AcceptAll()
		input := s.Receiver(jobs, func(a *amqp.Attach) { a.Source.Capabilities = Symbols("qd.waypoint") })
		output := s.Sender(Named, jobs, func(a *amqp.Attach) { a.Target.Capabilities = Symbols("qd.waypoint") })
		input.AcceptAll()
		converge()
		sender.PutInOneWrite(10)
		rest()
		served := len(input.Unread())
		n.expect("the service is used", served > 0, true)
		consumer.Receive(10 - served)
		output.Put(Text("result"))
		consumer.Expect("result")
		consumer.Detach()
		s.Conn.Close()
		converge()
		n.expectNoPrefetch(b)
	})
}

func TestCreationAndDeletion(t *testing.T) {
	t.Parallel()
	forWays(t, "", phasedWays, func(n *network) {
		b := n.ExternalBroker(standin.Options{Name: "X", Product: standin.Artemis})
		n.far.Sections = append(n.far.Sections, BrokerConnector("X", b.Port, nil))
		n.start()
		a, sender, anonymous, consumer := n.far.Agent(n), n.sender(Named), n.sender(Anonymous), n.receiver()
		for range 2 {
			for _, direction := range []string{"in", "out"} {
				a.MustCreate("router.config.autoLink", direction, Attributes{"address": jobs, "connection": "X", "direction": direction})
			}
			converge()
			sender.Put(Number(0))
			anonymous.Put(Number(1))
			Accept(consumer.ExpectOnly("0", "1")...)
			selective := n.receiver(WithSelector("n >= 5"))
			n.expectPrivateLinks("in", 2)
			n.expectPrivateLinks("out", 2)
			a.Must("DELETE", "router.config.autoLink", "in", nil)
			a.Must("DELETE", "router.config.autoLink", "out", nil)
			converge()
			selective.ExpectFailure(amqp.ErrCondResourceDeleted)
			anonymous.Send(Number(2)).ExpectOutcome(amqp.CodeReleased)
			n.expect("links", b.Stats(jobs).Senders+b.Stats(jobs).Consumers, 0)
		}
	})
}

func TestEmbeddedQueueTakesPrecedence(t *testing.T) {
	everyWay(t, func(n *network) {
		n.far.Sections = append(n.far.Sections, StoreSection(n))
		b := n.startWith(standin.Settings{}, nil)
		x := n.startTraffic(Named, 50*time.Millisecond)
		n.far.AddSection(QueueSection(jobs))
		converge()
		n.expect("repeats", x.finish(), 0)
		n.expectPrivateLinks("X.in", 0)
		b.Put(jobs, Text("external"))
		x.consumer.Expect("external")
	})
}

// TestAddressCounters compares each router's counters with those of an address whose autolinks are shared.
func TestAddressCounters(t *testing.T) {
	everyWay(t, func(n *network) {
		const shared = jobs + ".shared"
		n.far.LinkTo(n.ExternalBroker(standin.Options{Name: "Y"}), shared, Attributes{"mode": "shared"})
		n.startWith(standin.Settings{}, nil)
		for _, address := range []string{jobs, shared} {
			s := n.near.Connect(n)
			sender := s.Sender(Named, address)
			converge()
			sender.Put(Numbered(7)...)
			s.Sender(Anonymous, address).Put(Numbered(3)...)
			l := s.Receiver(address)
			l.AcceptAll()
			l.Receive(10)
		}
		rest()
		for _, r := range n.routers {
			rows := map[any]Attributes{}
			for _, row := range r.Query(n, "router.address", "name", "deliveriesIngress", "deliveriesEgress", "deliveriesTransit",
				"deliveriesIngressRouteContainer", "deliveriesEgressRouteContainer") {
				rows[row["name"]] = row
				delete(row, "name")
			}
			for _, phase := range []string{"M0", "M1"} {
				n.expect(r.ID+" "+phase, rows[phase+jobs], rows[phase+shared])
			}
		}
	})
}

func TestRouterCounters(t *testing.T) {
	everyWay(t, func(n *network) {
		n.startWith(standin.Settings{}, nil)
		n.sender(Named).Put(Numbered(7)...)
		n.near.ExpectQueued(jobs, Numbers(0, 7)...)
		for _, counter := range []string{"deliveriesIngressRouteContainer", "deliveriesEgressRouteContainer"} {
			n.expect(counter, n.far.Query(n, "router", counter)[0][counter], 7)
		}
	})
}

func TestReloadKeepsWaitingMessages(t *testing.T) {
	everyWay(t, func(n *network) {
		b := n.startWith(standin.Settings{}, nil)
		b.Kill()
		rest()
		sent := send(n.sender(Anonymous), 0, 3)
		n.far.ReplaceSection(AutoLink(jobs, "X", "out", nil), AutoLink(jobs, "X", "out", Attributes{"inDoubt": "reject"}))
		n.far.Reload()
		converge()
		b.Start()
		n.expectAccepted(sent)
	})
}

func TestRetiredWaypointBecomesAnOrdinaryAddress(t *testing.T) {
	t.Parallel()
	forWays(t, "", ways[5:6], func(n *network) {
		n.startWith(standin.Settings{}, nil)
		n.far.Process.Terminate(n)
		hub := n.routers[1]
		hub.ReplaceSection(waypoint, "")
		hub.Reload()
		for _, wait := range []time.Duration{time.Second, 2 * time.Minute} {
			time.Sleep(wait)
			l := n.receiver()
			l.AcceptAll()
			hub.Connect(n).Sender(Named, jobs).Put(Number(0))
			l.Detach()
		}
	})
}

// RT F71a. One consumer keeps a message beyond the broker's timeout, while others wait in the routers.
func TestMessagesThatTheBrokerTakesBackAreNotDeliveredTwice(t *testing.T) {
	t.Parallel()
	forWays(t, "", phasedWays, func(n *network) {
		b := n.ExternalBroker(standin.Options{Name: "X", Product: standin.RabbitMQ, Defaults: standin.Settings{Timeout: time.Minute}})
		n.far.LinkTo(b, jobs, Attributes{"mode": "shared"})
		n.start()
		consumer := n.receiver()
		b.Put(jobs, Numbered(10)...)
		consumer.Fetch("0")
		time.Sleep(90 * time.Second)
		consumer.AcceptAll()
		time.Sleep(10 * time.Second)
		n.expect("consumed", Bodies(consumer.Unread()), Numbers(0, 10))
		n.expect("messages at the broker", len(b.Stats(jobs).Ready)+b.Stats(jobs).Held, 0)
	})
}
