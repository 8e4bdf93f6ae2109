package sim

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"qdrouter/amqp"
	. "qdrouter/tests/internal/client"
	. "qdrouter/tests/internal/testbed"
)

// TestLateSubscribers publishes and deletes the values of a topic that retains them, while subscribers of all kinds join, and random faults
// hit the centre and a site. No subscriber may get a value after a newer one, and each must end with the current value of every key
// (QUEUE 7.15).
func TestLateSubscribers(t *testing.T) {
	t.Parallel()
	forEachSeed(t, 4, func(t *testing.T, seed uint64) {
		random := rand.New(rand.NewPCG(seed, 0))
		latency := Pick(random, time.Millisecond, 5*time.Millisecond)
		Simulate(t, latency, func(s *Simulation) {
			s.DiskLatency = Pick(random, 0, latency, 3*latency)
			w := &priceList{Simulation: s, random: random, current: map[priceKey]int{}}
			defer func() {
				if s.Failed() {
					s.Logf("%s\nrepeat it with: -sim.seed %d", strings.Join(w.trace, "\n"), seed)
				}
			}()
			w.build()
			for range 6 {
				w.publishAndSubscribe()
				w.disturb()
			}
			w.finish()
		})
	})
}

// A priceList is one run of [TestLateSubscribers].
type priceList struct {
	*Simulation
	random *rand.Rand
	trace  []string

	hub          *Router
	centre, site *Spoke
	version      int              // of the latest publish; each is higher than all before
	current      map[priceKey]int // the version of each key's value
	subscribers  []*priceSubscriber
}

type priceKey struct {
	topic   string
	article int32
}

var priceTopics = []string{"prices.eu", "prices.us"}

type priceSubscriber struct {
	*Receiver
	name string
	// wants reports whether the subscription matches a key.
	wants func(priceKey) bool
	// seesDeletions is false if the subscription can end with its broker, so that it misses the deletions of that moment.
	seesDeletions bool
	newest, has   map[priceKey]int
}

func (w *priceList) note(words ...any) {
	w.trace = append(w.trace, time.Now().Format("15:04:05.000 ")+strings.TrimSpace(fmt.Sprintln(words...)))
}

func (w *priceList) build() {
	retaining := func(kind, key, name string) string {
		return Section(kind, Attributes{key: name, "retain": true, "lastValueKey": "article"})
	}
	centre, site := Pick(w.random, SpokeKinds...), Pick(w.random, SpokeKinds...)
	w.note("centre", centre, "site", site)
	w.hub = Interior(w, "H")
	w.centre = NewSpoke(w.hub, "C", centre, retaining("topicTemplate", "prefix", "prices"), Forwarding("subscription", "prices.eu::site", "site.prices"))
	w.site = NewSpoke(w.hub, "S", site, retaining("topic", "name", "site.prices"))
	Start(slices.Concat([]*Router{w.hub}, w.centre.Members, w.site.Members)...)
	time.Sleep(10 * time.Second)
}

// publishAndSubscribe publishes in bursts, and meanwhile adds subscribers and gives the earlier ones a little credit.
func (w *priceList) publishAndSubscribe() {
	s := w.hub.Connect(w)
	defer s.Conn.Close()
	control, senders := s.Controller(), map[string]*Sender{}
	for _, topic := range priceTopics {
		senders[topic] = s.Sender(Pick(w.random, SenderKinds...), topic)
	}
	for range 8 {
		topic := Pick(w.random, priceTopics...)
		burst, isTransacted := w.nextPrices(topic), Chance(w.random, 3)
		var publishing sync.WaitGroup
		publishing.Go(func() {
			if !isTransacted {
				senders[topic].Put(burst...)
				return
			}
			x := control.Declare()
			x.Post(senders[topic], burst...)
			x.Commit()
		})
		if Chance(w.random, 4) {
			time.Sleep(UpTo(w.random, 20*time.Millisecond))
			w.subscribe(Pick(w.random, "plain", "durable", "wildcard", "selective", "declared"))
		}
		for _, c := range w.subscribers {
			c.Grant(w.random.IntN(10))
		}
		publishing.Wait()
	}
}

func (w *priceList) nextPrices(topic string) (burst []*amqp.Message) {
	for range 1 + w.random.IntN(20) {
		w.version++
		key := priceKey{topic, w.random.Int32N(60)}
		m := Durable(fmt.Sprint(w.version))
		m.ApplicationProperties = amqp.Map{{Key: "article", Value: key.article}, {Key: "topic", Value: topic}, {Key: "version", Value: int32(w.version)}}
		if w.current[key] = w.version; Chance(w.random, 6) {
			m.ApplicationProperties = append(m.ApplicationProperties, amqp.MapEntry{Key: "qd_delete", Value: true})
			delete(w.current, key)
		}
		burst = append(burst, m)
	}
	return burst
}

func (w *priceList) subscribe(kind string) {
	c := &priceSubscriber{name: fmt.Sprint(kind, len(w.subscribers)), seesDeletions: kind != "plain", newest: map[priceKey]int{}, has: map[priceKey]int{}}
	c.wants = func(key priceKey) bool { return key.topic == priceTopics[0] }
	w.note("subscriber", c.name, "joins at version", w.version)
	s, address, options := DialAs(w, w.hub.Clients, c.name).Session(), priceTopics[0], []LinkOption{DurableSubscriber("prices")}
	switch kind {
	case "plain":
		options = nil
	case "site":
		address, options = "site.prices", nil
	case "wildcard":
		address, c.wants = "prices.*", func(priceKey) bool { return true }
	case "selective":
		options = append(options, WithSelector("article < 30"))
		c.wants = func(key priceKey) bool { return key.topic == priceTopics[0] && key.article < 30 }
	case "declared":
		address, options = address+"::"+c.name, nil
		w.hub.Agent(w).MustCreate("subscription", address, nil)
	}
	c.Receiver = s.Receiver(address, options...)
	c.Conn.Do(func() { c.AutoAccept = true })
	w.subscribers = append(w.subscribers, c)
}

func (w *priceList) disturb() {
	victim := Pick(w.random, w.centre, w.site)
	host, fault := victim.Host(), Pick(w.random, "none", "kill", "stop", "power failure", "new store")
	w.note(fault, "at", host.ID, "after version", w.version)
	switch {
	case fault == "kill":
		KillAndWait(host)
		Start(host)
	case fault == "stop":
		host.Process.Terminate(w)
		Start(host)
	case fault == "power failure":
		victim.Kill()
		time.Sleep(time.Second)
		Start(victim.Members...)
	case fault == "new store" && victim == w.site:
		victim.ReplaceStore()
	}
	time.Sleep(20 * time.Second)
}

func (w *priceList) finish() {
	time.Sleep(time.Minute)
	w.subscribe("site")
	w.subscribe("wildcard")
	for _, c := range w.subscribers {
		c.AcceptAll()
	}
	time.Sleep(time.Minute)
	for _, c := range w.subscribers {
		c.ExpectUsable()
		w.check(c)
	}
}

func (w *priceList) check(c *priceSubscriber) {
	for _, d := range c.Unread() {
		property := func(name string) any { v, _ := d.Message.ApplicationProperties.Get(name); return v }
		key, version := priceKey{property("topic").(string), property("article").(int32)}, int(property("version").(int32))
		if version < c.newest[key] || !c.wants(key) {
			w.Errorf("subscriber %s gets version %d of %v after version %d", c.name, version, key, c.newest[key])
		}
		if c.newest[key], c.has[key] = version, version; property("qd_delete") == true {
			delete(c.has, key)
		}
	}
	for key, version := range w.current {
		if c.wants(key) && c.has[key] != version {
			w.Errorf("subscriber %s ends with version %d of %v, want %d", c.name, c.has[key], key, version)
		}
	}
	for key, version := range c.has {
		if c.seesDeletions && w.current[key] == 0 {
			w.Errorf("subscriber %s ends with version %d of the deleted %v", c.name, version, key)
		}
	}
}
