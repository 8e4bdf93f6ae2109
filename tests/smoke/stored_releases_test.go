package smoke

import (
	"bytes"
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"qdrouter/amqp"
	. "qdrouter/tests/internal/client"
	. "qdrouter/tests/internal/testbed"
)

// A storedFixture is the data directories that a release left after it had used each of its
// storedFeatures. TestWriteStoredFixtures describes how they are written.
type storedFixture struct {
	release int    // N of 0.N.0
	kind    string // one of fixtureKinds, or "follower"
}

const (
	stopped = "stopped" // a single broker after SIGTERM
	killed  = "killed"  // a single broker whose late changes are only in the journal
	cluster = "cluster" // three killed members, whose late changes follow their snapshots
)

var fixtureKinds = []string{stopped, killed, cluster}

func (f storedFixture) String() string { return fmt.Sprintf("0.%d.0-%s", f.release, f.kind) }

func (f storedFixture) path() string { return filepath.Join("testdata", f.String()+".tar.zst") }

// features returns the features whose data the fixture contains.
func (f storedFixture) features() []storedFeature {
	return slices.DeleteFunc(slices.Clone(storedFeatures), func(x storedFeature) bool {
		return x.since[slices.Index(fixtureKinds, f.kind)] > f.release
	})
}

// routers configures the routers of the fixture. members is the cluster's list of addresses.
func (f storedFixture) routers(t testing.TB, members string, dataDir func(id string) string) (all []*Router) {
	ids := []string{"A"}
	if f.kind == cluster {
		ids = []string{"A", "B", "C"}
	}
	for _, id := range ids {
		r := NewRouter(t, id, "standalone", []string{Section("broker", Attributes{"name": "broker", "dataDir": dataDir(id)})})
		if f.kind == cluster {
			r.Sections = append(r.Sections, Section("brokerCluster", Attributes{"name": "cluster", "members": members, "electionTimeout": 2000}))
		}
		for _, feature := range f.features() {
			r.Sections = append(r.Sections, feature.sections...)
		}
		all = append(all, r)
	}
	return all
}

// A storedFeature is one kind of data that a broker stores. The release runs early, flushes its
// journal or takes a snapshot, and runs late. Today's broker then has to pass check.
//
// Do not change what a feature writes, because the existing fixtures contain it. Add a feature.
type storedFeature struct {
	name        string
	since       [3]int // for each of fixtureKinds, the first release that stores it
	sections    []string
	early, late func(storedBroker)
	check       func(storedBroker)
}

var (
	orderSettings = Attributes{"maxCount": 1234, "limitPolicy": "ring", "priorities": 10, "duplicateWindow": 100}
	priceSettings = Attributes{"lastValueKey": "symbol", "ackTimeout": Hour, "redeliveryDelay": 10}
)

var storedFeatures = []storedFeature{{
	name:  "queue with priorities and a duplicate window",
	since: [3]int{2, 2, 2},
	early: func(b storedBroker) {
		b.MustCreate("queue", "orders", orderSettings)
		b.send("orders", "consumed-early", "consumed-late", "early", "early-large")
		b.settleFirst("orders", "consumed-early", amqp.StateAccepted)
	},
	late: func(b storedBroker) {
		b.settleFirst("orders", "consumed-late", amqp.StateAccepted)
		b.send("orders", lateMessage, "late-large", "urgent")
	},
	check: func(b storedBroker) {
		b.Await("queue", "orders", orderSettings)
		b.send("orders", "consumed-early", "early", lateMessage, "new") // only the last is not a duplicate
		b.expect("orders", "urgent", "early", "early-large", lateMessage, "late-large", "new")
	},
}, {
	name:     "dead letter and delivery-count",
	since:    [3]int{2, 2, 2},
	sections: []string{QueueSection("dead"), Section("queue", Attributes{"name": "work", "deadLetterAddress": "dead", "maxDeliveryAttempts": 9})},
	early: func(b storedBroker) {
		b.send("work", "rejected", "failed")
		b.settleFirst("work", "rejected", StateRejected)
		b.Await("queue", "dead", Attributes{"msgDepth": 1})
		for range 3 {
			b.settleFirst("work", "failed", StateFailed)
		}
	},
	check: func(b storedBroker) {
		// A killed single broker also counts the delivery that may have been in flight (QUEUE 9.5).
		want := uint32(3)
		if b.kind == killed && b.release >= 3 {
			want++
		}
		ExpectDeliveryCount(b.expect("work", "failed")[0], want)
		letter := b.expectFrom(b.session.Receiver("dead"), storedMessage("work", "rejected"))[0]
		if origin, _ := letter.Message.MessageAnnotations.Get(amqp.Symbol("x-opt-dead-letter-queue")); origin != "work" {
			b.T.Errorf("the dead letter is from %v, want work", origin)
		}
	},
}, {
	name:  "delayed message",
	since: [3]int{2, 2, 2},
	early: func(b storedBroker) {
		b.MustCreate("queue", "later", Attributes{"singleActiveConsumer": true})
		b.session.Sender(Named, "later").Put(Delayed("delayed", Hour)) // a simulation starts in 2000, so it is never due
		b.send("later", "due")
	},
	check: func(b storedBroker) {
		b.expect("later", "due")
		b.Await("queue", "later", Attributes{"singleActiveConsumer": true, "msgDepth": 1})
	},
}, {
	name:  "durable subscriptions that share payloads",
	since: [3]int{2, 2, 2},
	early: func(b storedBroker) {
		b.MustCreate("topic", "news", nil)
		b.subscriber("all").Conn.Close()
		b.subscriber("large", WithSelector("size > 1000")).Conn.Close()
		b.send("news", "early", "early-large")
	},
	late: func(b storedBroker) { b.send("news", "late", "late-large") },
	check: func(b storedBroker) {
		b.send("news", "new")
		all := b.subscriber("all")
		b.expectFrom(all, storedMessages("news", "early", "early-large", "late", "late-large", "new")...)
		all.Conn.Close()
		b.expectFrom(b.subscriber("large", WithSelector("size > 1000")), storedMessages("news", "early-large", "late-large")...)
	},
}, {
	name:  "last-value queue",
	since: [3]int{3, 3, 3},
	early: func(b storedBroker) {
		b.MustCreate("queue", "prices", priceSettings)
		b.send("prices", "a1", "b1", "c1", "d1")
	},
	late: func(b storedBroker) { b.send("prices", "a2") },
	check: func(b storedBroker) {
		b.Await("queue", "prices", priceSettings)
		b.send("prices", "c2")
		b.expect("prices", "b1", "d1", "a2", "c2")
	},
}, {
	name:     "templates and a declared wildcard subscription",
	since:    [3]int{3, 3, 3},
	sections: []string{Section("queueTemplate", Attributes{"prefix": "jobs", "maxCount": 77}), Section("topicTemplate", Attributes{"prefix": "events"})},
	early: func(b storedBroker) {
		b.MustCreate("subscription", "audit", Attributes{"topic": "events.#"})
		b.send("events.eu", "early")
		b.send("jobs.1", "early")
	},
	late: func(b storedBroker) { b.send("events.us", "late") },
	check: func(b storedBroker) {
		b.Await("queue", "jobs.1", Attributes{"maxCount": 77, "msgDepth": 1})
		b.expect("jobs.1", "early")
		b.send("events.asia", "new")
		b.expectFrom(b.session.Receiver("events.#::audit"),
			storedMessage("events.eu", "early"), storedMessage("events.us", "late"), storedMessage("events.asia", "new"))
	},
}, {
	name:  "forwardTo and countReleases",
	since: [3]int{4, 4, 4},
	early: func(b storedBroker) {
		b.MustCreate("queue", "archive", Attributes{"countReleases": "always"})
		b.MustCreate("queue", "relay", Attributes{"forwardTo": "archive"})
		b.send("relay", "forwarded")
		b.Await("queue", "relay", Attributes{"msgDepth": 0})
		_, err := b.Create("queue", "outbox", Attributes{"forwardTo": "inbox"}) // warns that the target is missing
		must(b.T, err)
		b.send("outbox", "early")
	},
	late: func(b storedBroker) { b.send("outbox", "late") },
	check: func(b storedBroker) {
		b.Await("queue", "archive", Attributes{"countReleases": "always"})
		b.send("relay", "new")
		b.expectFrom(b.session.Receiver("archive"), storedMessages("relay", "forwarded", "new")...)
		b.Await("queue", "outbox", Attributes{"forwardTo": "inbox", "msgDepth": 2})
		b.MustCreate("queue", "inbox", nil)
		b.expectFrom(b.session.Receiver("inbox"), storedMessages("outbox", "early", "late")...)
	},
}, {
	// $qd.applied-sections shows that the section is unchanged, so the request's value stays.
	name:     "queue of the file that a request has changed",
	since:    [3]int{never, never, 4},
	sections: []string{Section("queue", Attributes{"name": "edited", "maxCount": 10})},
	early:    func(b storedBroker) { b.ChangeQueue("edited", "maxCount", 20) },
	check:    func(b storedBroker) { b.Await("queue", "edited", Attributes{"maxCount": 20}) },
}, {
	// An orderly stop stores them since 0.4.0, and the background writer since 0.5.0.
	name:  "messages without the durable flag",
	since: [3]int{4, 5, 5},
	early: func(b storedBroker) {
		b.MustCreate("queue", "mixed", nil)
		b.send("mixed", "first", "unflagged", "unflagged-large", "last")
	},
	check: func(b storedBroker) { b.expect("mixed", "first", "unflagged", "unflagged-large", "last") },
}, {
	name:  "retained values, and a subscription that has yet to get some",
	since: [3]int{6, 6, 6},
	early: func(b storedBroker) {
		b.MustCreate("topic", "rates", Attributes{"retain": true, "lastValueKey": "symbol"})
		b.send("rates", "a1", "b1", "c1")
		b.send("rates", largeValues...)
		slow := DialAs(b.T, b.router.Clients, "slow").Session().Receiver("rates", DurableSubscriber("rates"))
		slow.ExpectAttached()
		slow.Conn.Close()
	},
	late: func(b storedBroker) { b.send("rates", "a2") },
	check: func(b storedBroker) {
		b.send("rates", "b2")
		fresh := b.session.Receiver("rates", WithSelector("size < 100"))
		fresh.ExpectOnly("rates/c1", "rates/a2", "rates/b2")
		slow := DialAs(b.T, b.router.Clients, "slow").Session().Receiver("rates", DurableSubscriber("rates"))
		slow.AcceptAll()
		if got := slow.Receive(len(largeValues) + 5); got[len(got)-2].Body() != "rates/a2" || got[len(got)-1].Body() != "rates/b2" {
			b.T.Errorf("the slow subscriber has got %.20q", Bodies(got))
		}
	},
}}

// largeValues are more bytes than a subscription takes ahead of its consumer.
var largeValues = strings.Fields("A-large B-large C-large D-large E-large F-large G-large H-large I-large J-large K-large L-large M-large N-large O-large P-large")

const (
	never       = 1 << 30
	lateMessage = "after-the-flush"
)

func TestStoredDataOfEachReleaseOpensWhole(t *testing.T) {
	fixtures := []storedFixture{
		{2, stopped}, {2, killed}, {2, cluster},
		{3, stopped}, {3, killed}, {3, cluster},
		{4, stopped}, {4, killed}, {4, cluster},
		{5, stopped}, {5, killed}, {5, cluster},
		{6, stopped}, {6, killed}, {6, cluster}, // from the commit that added them, which has introduced version 6 of the store
	}
	for _, f := range fixtures {
		// The simulated network lets the members listen on the ports that their Raft logs name.
		Simulated(t, f.String(), func(t *Simulation) {
			manifest := unpackFixture(t, f.path(), t.Scratch)
			routers := f.routers(t, manifest.Members, func(id string) string { return filepath.Join(t.Scratch, id) })
			Start(routers...)
			serving := routers[0]
			if f.kind == cluster {
				// Each member serves its own store once, and the last one was a follower of the release.
				c := &Cluster{T: t, Members: routers}
				for _, r := range routers {
					c.MakeLeader(r)
					manifest.expectAt(t, r)
					serving = r
				}
			} else {
				manifest.expectAt(t, serving)
				serving.Process.Terminate(t) // the second start reads the store as today's broker has left it
				Start(serving)
				manifest.expectAt(t, serving)
			}
			for _, feature := range f.features() {
				t.Log("checking:", feature.name)
				feature.check(f.brokerAt(t, serving))
			}
			if resynced, _ := filepath.Glob(filepath.Join(t.Scratch, "*", "_cluster.bak*")); resynced != nil {
				t.Errorf("members have discarded their data: %q", resynced)
			}
		})
	}
}

// A storedBroker is a client of the router that writes or reads a fixture.
type storedBroker struct {
	storedFixture
	*Agent
	router  *Router
	session *Session
}

func (f storedFixture) brokerAt(t testing.TB, r *Router) storedBroker {
	return storedBroker{f, r.Agent(t), r, r.Connect(t)}
}

// storedMessage returns a message whose content follows from its address and name.
func storedMessage(address, name string) *amqp.Message {
	body := address + "/" + name
	if strings.HasSuffix(name, "large") {
		body = strings.Repeat(body, 300_000/len(body)) // more than one piece of the store
	}
	m := Addressed(Text(body), address)
	m.Header.Durable = !strings.HasPrefix(name, "unflagged")
	if name == "urgent" {
		m.Header.Priority = amqp.Some[uint8](9)
	}
	m.Properties.MessageID = name
	m.ApplicationProperties = amqp.Map{{Key: "size", Value: int32(len(body))}, {Key: "symbol", Value: name[:1]}}
	return m
}

func storedMessages(address string, names ...string) (messages []*amqp.Message) {
	for _, name := range names {
		messages = append(messages, storedMessage(address, name))
	}
	return messages
}

func (b storedBroker) send(address string, names ...string) {
	b.T.Helper()
	b.session.Sender(Named, address).Put(storedMessages(address, names...)...)
}

// settleFirst gives the first message of a queue an outcome, and waits until the broker has stored it.
func (b storedBroker) settleFirst(queue, name string, outcome amqp.Raw) {
	b.T.Helper()
	l := b.session.Receiver(queue, func(a *amqp.Attach) { a.RcvSettleMode = amqp.Some[uint8](1) })
	d := l.Fetch(queue + "/" + name)
	d.Update(outcome)
	d.AwaitSettlement()
	l.Detach()
}

// subscriber creates or resumes a durable subscription to the topic "news", on a new connection.
func (b storedBroker) subscriber(name string, options ...LinkOption) *Receiver {
	b.T.Helper()
	l := DialAs(b.T, b.router.Clients, "app").Session().Receiver("news", append(options, DurableSubscriber(name))...)
	l.ExpectAttached()
	return l
}

func (b storedBroker) expect(queue string, names ...string) []*Delivery {
	b.T.Helper()
	return b.expectFrom(b.session.Receiver(queue), storedMessages(queue, names...)...)
}

// expectFrom consumes exactly the given messages in order, and compares the bytes of each bare message.
func (b storedBroker) expectFrom(l *Receiver, want ...*amqp.Message) []*Delivery {
	b.T.Helper()
	l.Grant(len(want))
	got := l.Receive(len(want))
	for i, d := range got {
		bare := *want[i]
		bare.Header = nil
		if !bytes.HasSuffix(d.Payload, bare.Append(nil)) {
			b.T.Fatalf("message %d of %s is %.40q with %d bytes, want %.40q unchanged", i, l.Address, d.Body(), len(d.Payload), bare.Body)
		}
		if h := d.Header(); h.Durable != want[i].Header.Durable || h.Priority != want[i].Header.Priority {
			b.T.Errorf("message %d of %s has the header %+v, want %+v", i, l.Address, h, *want[i].Header)
		}
	}
	Accept(got...)
	l.ExpectOnly()
	return got
}
