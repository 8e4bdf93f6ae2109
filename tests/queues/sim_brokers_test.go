package queues

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"qdrouter/amqp"
	"qdrouter/tests/internal/simnet"
)

// TestTopicAtRandomBrokers gives two topics to brokers of random kinds, which get subscriptions before they meet (QUEUE 7.1). After random
// events, each confirmed subscription must have every later accepted publish, each ended one must be gone, and all routers must take
// publishes.
func TestTopicAtRandomBrokers(t *testing.T) {
	t.Parallel()
	simulateMeetings(t, false)
}

// TestWildcardsAtRandomBrokers is [TestTopicAtRandomBrokers] with wildcard subscriptions, whose template moves between the brokers (QUEUE 7.11).
func TestWildcardsAtRandomBrokers(t *testing.T) {
	t.Parallel()
	simulateMeetings(t, true)
}

func simulateMeetings(t *testing.T, wildcards bool) {
	forEachSeed(t, 12, func(t *testing.T, seed uint64) {
		random := rand.New(rand.NewPCG(seed, 0))
		simulate(t, pick(random, time.Millisecond, 20*time.Millisecond, 40*time.Millisecond), func(s *simulation) {
			m := &meeting{simulation: s, random: random, start: time.Now(), senders: map[*router][]*sender{}, faults: map[*router]*routerFault{}}
			m.wildcards = wildcards
			defer func() {
				if s.Failed() {
					s.Logf("%s\nrepeat it with: -sim.seed %d", strings.Join(m.trace, "\n"), seed)
				}
			}()
			m.build()
			m.startApart()
			m.disturb()
			m.check()
		})
	})
}

var (
	meetingTopics   = []string{"site/news/eu", "site/news/us"}
	meetingTemplate = section("topicTemplate", attributes{"prefix": "site/news"})
)

const meetingWildcard = "site/news/*"

// A meeting is one run of TestTopicAtRandomBrokers. It uses a single goroutine, whose clients act in [meeting.wait].
type meeting struct {
	*simulation
	random *rand.Rand
	start  time.Time
	trace  []string

	wildcards bool // most subscriptions are to meetingWildcard, and the brokers have only meetingTemplate

	hub     *router
	routers []*router
	brokers [][]*router // the routers of each
	singles []*router   // those that have a broker alone, and are not restricted
	sites   []*router
	faults  map[*router]*routerFault

	publishing    bool
	senders       map[*router][]*sender
	publishes     []publish
	subscriptions []*durableClient
}

// A routerFault is the present fault of a router.
type routerFault struct {
	stopped bool
	heal    func()
}

type publish struct {
	*delivery
	body string
	at   time.Time
}

type subscriptionState int

const (
	subscribing subscriptionState = iota
	subscribed
	resuming // in order to unsubscribe
	unsubscribing
	unsubscribed
	uncertain // the unsubscribe has failed
)

// A durableClient is the owner of one subscription.
type durableClient struct {
	name, topic string
	state       subscriptionState
	consumer    *receiver // nil while it has none
	stays       bool      // its first consumer stays attached
	confirmed   time.Time
	received    map[string]bool
}

func (m *meeting) note(format string, args ...any) {
	m.trace = append(m.trace, fmt.Sprintf("%7.2f s: ", time.Since(m.start).Seconds())+fmt.Sprintf(format, args...))
}

// build configures a hub and two or three brokers.
func (m *meeting) build() {
	hub, restrictedPort := restrictingHub(m.simulation)
	m.hub, m.routers = hub, []*router{hub}
	kinds := []string{"interior", "interior", "edge", "restricted", "cluster", "sites"}
	if m.wildcards { // a restricted edge router's wildcard does not outlast its template
		kinds[3] = "interior"
	}
	for i, k := range m.random.Perm(len(kinds))[:2+m.random.IntN(2)] {
		id, kind := string(rune('P'+i)), kinds[k]
		sections := m.randomSections(id, kind)
		var group []*router
		switch kind {
		case "interior":
			group = []*router{interior(m.simulation, id, append(sections, storeSection(m.simulation))...).join(hub)}
			m.singles = append(m.singles, group[0])
		case "edge":
			group = []*router{edge(m.simulation, id, append(sections, storeSection(m.simulation))...).join(hub)}
			m.singles = append(m.singles, group[0])
		case "restricted":
			group = []*router{edge(m.simulation, "E", append(sections, storeSection(m.simulation))...)}
			group[0].connectTo(restrictedPort)
		case "cluster":
			for member := range 3 {
				group = append(group, interior(m.simulation, fmt.Sprint(id, member), sections...).join(hub).join(group...))
			}
			formCluster(group, nil)
		case "sites":
			first := interior(m.simulation, id+"0", sections...).join(hub)
			group = []*router{first, interior(m.simulation, id+"1").join(hub, first)}
			formSites(group[0], group[1])
			m.sites = group
		}
		m.brokers, m.routers = append(m.brokers, group), append(m.routers, group...)
	}
}

// randomSections returns the sections by which a broker has the topics.
func (m *meeting) randomSections(id, kind string) (sections []string) {
	entity, key, names := "topicTemplate", "prefix", pick(m.random, meetingTopics, []string{"site/news"}, []string{"site/news"})
	if m.wildcards {
		names = []string{"site/news"}
	} else if chance(m.random, 3) {
		entity, key, names = "topic", "name", meetingTopics
	}
	m.note("%s: %s with %s %v", id, kind, entity, names)
	for _, name := range names {
		values := attributes{key: name}
		if kind == "sites" {
			values["generateQueueEvents"] = 2
		}
		sections = append(sections, section(entity, values))
	}
	return slices.Clip(sections)
}

// startApart starts the brokers without the hub, subscribes at them, and then lets them meet.
func (m *meeting) startApart() {
	heal := m.cutOff(m.hub)
	start(m.hub)
	for _, group := range m.brokers {
		start(group...)
		time.Sleep(upTo(m.random, 3*time.Second))
	}
	time.Sleep(15 * time.Second)
	for _, group := range m.brokers {
		for range m.random.IntN(4) {
			m.subscribe(pick(m.random, group...))
		}
	}
	m.wait(5 * time.Second)
	heal()
	m.awaitMeeting()
}

// awaitMeeting waits until each router reaches all brokers, and starts the publishers. Until then, they could miss an unknown subscription.
func (m *meeting) awaitMeeting() {
	for _, r := range m.routers {
		a := r.agent(m.simulation)
		for _, group := range m.brokers {
			isOnline := func(row attributes) bool {
				return row["online"] == true && strings.HasPrefix(fmt.Sprint(row["router"]), group[0].id[:1])
			}
			for deadline := time.Now().Add(2 * time.Minute); !slices.ContainsFunc(a.rows("knownBroker", "router", "online"), isOnline); {
				if time.Sleep(30 * time.Millisecond); time.Now().After(deadline) {
					m.Fatalf("router %s does not reach the broker of %s", r.id, group[0].id)
				}
			}
		}
		a.requests.conn.cut()
	}
	m.note("all have met")
	m.publishing = true
}

func (m *meeting) runs(r *router) bool { return m.faults[r] == nil || !m.faults[r].stopped }

// disturb applies random events, and then ends all faults.
func (m *meeting) disturb() {
	for range 4 + m.random.IntN(10) {
		if m.wildcards && chance(m.random, 2) {
			m.moveTemplate()
		}
		switch r, event := pick(m.random, m.routers...), m.random.IntN(12); {
		case event < 3:
			m.heal(pick(m.random, m.routers...), r)
		case event < 5 && m.runs(r):
			m.subscribe(r)
		case event < 6 && m.runs(r):
			m.unsubscribe(r)
		case event < 10 && m.faults[r] == nil:
			m.fail(r)
		case event == 10:
			m.switchSites()
		case event == 11:
			m.forgetForAWhile()
		}
		m.wait(upTo(m.random, pick(m.random, 200*time.Millisecond, time.Second, 4*time.Second, 25*time.Second)))
	}
	if chance(m.random, 6) {
		m.wait(5 * time.Minute)
	}
	m.heal(m.routers...)
	m.wait(5 * time.Second)
	m.wait(time.Minute)
	m.publishing = false
}

func (m *meeting) fail(r *router) {
	how := pick(m.random, "kill", "stop", "cut off", "silence")
	m.note("%s %s", how, r.id)
	switch how {
	case "kill":
		r.process.Kill()
	case "stop":
		r.process.Terminate(m.simulation)
	case "cut off":
		m.faults[r] = &routerFault{heal: m.cutOff(r)}
		return
	default:
		m.faults[r] = &routerFault{heal: m.network.Block(func(from, to string) bool {
			return simnet.Around(r.id)(from, to) && !simnet.Around(clientHost)(from, to)
		})}
		return
	}
	m.faults[r] = &routerFault{stopped: true, heal: func() { start(r) }}
	delete(m.senders, r)
}

func (m *meeting) heal(routers ...*router) {
	for _, r := range routers {
		if f := m.faults[r]; f != nil {
			m.note("heal %s", r.id)
			f.heal()
			delete(m.faults, r)
		}
	}
}

// moveTemplate gives a broker the template or removes it there, unless no other has it.
func (m *meeting) moveTemplate() {
	if len(m.singles) == 0 {
		return
	}
	r := pick(m.random, m.singles...)
	hasIt := func(o *router) bool { return slices.Contains(o.sections, meetingTemplate) }
	switch {
	case !m.runs(r):
		return
	case !hasIt(r):
		r.sections = append(r.sections, meetingTemplate)
	case m.sites != nil || slices.ContainsFunc(m.routers, func(o *router) bool { return o != r && hasIt(o) }):
		r.replaceSection(meetingTemplate, "")
	}
	m.note("%s has the template: %v", r.id, hasIt(r))
	r.reload()
}

func (m *meeting) switchSites() {
	if m.sites == nil || m.faults[m.sites[0]] != nil || m.faults[m.sites[1]] != nil {
		return
	}
	r := pick(m.random, m.sites...)
	a := r.agent(m.simulation)
	defer a.requests.conn.cut()
	_, err := a.call("PROMOTE", "replicationBridge", "bridge", nil)
	m.note("promote %s: %v", r.id, err)
}

// forgetForAWhile forgets a broker, subscribes without it, and lets it return. Publishers pause, because they would miss its subscriptions.
func (m *meeting) forgetForAWhile() {
	mayReturn := func(s *durableClient) bool { return s.state > subscribed }
	if len(m.faults) > 0 || len(m.singles) == 0 || slices.ContainsFunc(m.subscriptions, mayReturn) {
		return
	}
	r := pick(m.random, m.singles...)
	m.wait(15 * time.Second)
	m.publishing = false
	m.wait(2 * time.Second)
	r.process.Kill()
	delete(m.senders, r)
	m.wait(10 * time.Second)
	m.note("forget %s", r.id)
	m.hub.agent(m.simulation).must("FORGET", "knownBroker", r.id+":broker", nil)
	m.wait(2 * time.Second)
	for range 2 {
		if at := pick(m.random, m.routers...); at != r {
			m.subscribe(at)
		}
	}
	m.wait(pick(m.random, 3*time.Second, 3*time.Minute))
	start(r)
	m.awaitMeeting()
}

func (m *meeting) attach(s *durableClient, r *router) {
	s.consumer = dialAs(m.simulation, r.clients, s.name).session().requestReceiver(s.topic, durableSubscriber(s.name))
}

func (m *meeting) subscribe(r *router) {
	s := &durableClient{
		name: fmt.Sprint("s", len(m.subscriptions)), topic: pick(m.random, meetingTopics...), stays: chance(m.random, 3), received: map[string]bool{},
	}
	if m.wildcards && !chance(m.random, 4) {
		s.topic = meetingWildcard
	}
	m.note("subscribe %s to %s at %s", s.name, s.topic, r.id)
	m.attach(s, r)
	m.subscriptions = append(m.subscriptions, s)
}

func (m *meeting) unsubscribe(r *router) {
	if len(m.subscriptions) == 0 {
		return
	}
	if s := pick(m.random, m.subscriptions...); s.state == subscribed {
		m.note("unsubscribe %s at %s", s.name, r.id)
		s.disconnect()
		s.state = resuming
		m.attach(s, r)
	}
}

// disconnect ends the connection of the consumer, if there is one, and notes what that has received.
func (s *durableClient) disconnect() {
	if s.consumer == nil {
		return
	}
	s.consumer.conn.cut()
	time.Sleep(time.Millisecond)
	for _, body := range bodies(s.consumer.unread()) {
		s.received[body] = true
	}
	s.consumer = nil
}

// wait lets the clients act for a time.
func (m *meeting) wait(d time.Duration) {
	for step := max(40*time.Millisecond, d/12); d > 0; d -= step {
		for _, s := range m.subscriptions {
			m.advance(s)
		}
		for _, r := range m.routers {
			if m.publishing && m.runs(r) && chance(m.random, 2) {
				m.publishAt(r)
			}
		}
		time.Sleep(min(d, step))
	}
}

// advance takes the next step of a subscription's client.
func (m *meeting) advance(s *durableClient) {
	l := s.consumer
	if l == nil {
		return
	}
	answered, detach := locked(l.conn, l.isAnswered), locked(l.conn, func() *amqp.Detach { return l.peerDetach })
	switch {
	case s.state == subscribing && answered && !l.refused():
		m.note("%s is confirmed", s.name)
		if s.state, s.confirmed = subscribed, time.Now(); !s.stays {
			s.disconnect()
		}
	case s.state == resuming && answered && detach == nil:
		l.sendDetach()
		s.state = unsubscribing
	case s.state == unsubscribing && detach != nil:
		m.note("the unsubscribe of %s is answered: %v", s.name, detach.Error)
		if s.state = unsubscribed; detach.Error != nil {
			s.state = uncertain
		}
		s.disconnect()
	}
}

// publishAt sends one message to each topic for which the router's senders have credit.
func (m *meeting) publishAt(r *router) {
	if m.senders[r] == nil {
		s := r.connect(m.simulation)
		for _, topic := range meetingTopics {
			a := senderAttach()
			a.Target.Address = amqp.Some(topic)
			m.senders[r] = append(m.senders[r], &sender{locked(s.conn, func() *link { return s.sendAttach(topic, a) }), named})
		}
	}
	for _, s := range m.senders[r] {
		body := fmt.Sprintf("%d from %s at %.2f s", len(m.publishes), r.id, time.Since(m.start).Seconds())
		d := s.prepare(durable(body))
		if locked(s.conn, func() bool { return s.isAnswered() && d.tryWriteTransfer(&amqp.Transfer{}, d.payload) }) {
			m.publishes = append(m.publishes, publish{d, body, time.Now()})
		}
	}
}

func (m *meeting) check() {
	for _, r := range m.routers {
		for _, topic := range meetingTopics {
			s, body, at := r.connect(m.simulation).sender(named, topic), "the last from "+r.id, time.Now()
			if !s.within(20*time.Second, func() bool { return s.credit() > 0 }) {
				status, err := r.agent(m.simulation).call("READ", "nameStatus", topic, nil)
				m.Fatalf("a publisher of %s at %s has no credit: %v %v", topic, r.id, status, err)
			}
			d := s.send(durable(body))
			d.expectOutcome(amqp.CodeAccepted)
			m.publishes = append(m.publishes, publish{d, body, at})
		}
	}
	for _, s := range m.subscriptions {
		s.disconnect()
	}
	time.Sleep(2 * time.Second)
	for _, s := range m.subscriptions {
		if s.state == subscribed {
			m.attach(s, m.hub)
		} else if s.state == unsubscribed && !dialAs(m.simulation, m.hub.clients, s.name).session().findSubscription(s.name).refused() {
			m.Errorf("%s exists after its unsubscribe", s.name)
		}
	}
	time.Sleep(20 * time.Second)
	for _, s := range m.subscriptions {
		if s.disconnect(); s.state == subscribed {
			m.checkReceipts(s)
		}
	}
}

func (m *meeting) checkReceipts(s *durableClient) {
	var lost []string
	for _, p := range m.publishes {
		state := locked(p.link.conn, func() amqp.Raw { return p.peerState })
		accepted := state != nil && parseOutcome(state).code == amqp.CodeAccepted
		if accepted && (p.link.address == s.topic || s.topic == meetingWildcard) && p.at.After(s.confirmed) && !s.received[p.body] {
			lost = append(lost, p.body)
		}
	}
	if len(lost) > 0 {
		m.Errorf("%s lacks %d accepted publishes, from %q to %q", s.name, len(lost), lost[0], lost[len(lost)-1])
	}
}
