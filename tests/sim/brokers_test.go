package sim

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"qdrouter/amqp"
	"qdrouter/internal/testkit/testsize"
	. "qdrouter/tests/internal/client"
	"qdrouter/tests/internal/simnet"
	. "qdrouter/tests/internal/testbed"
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
	testsize.Long(t)
	forEachSeed(t, 12, func(t *testing.T, seed uint64) {
		random := rand.New(rand.NewPCG(seed, 0))
		Simulate(t, Pick(random, time.Millisecond, 20*time.Millisecond, 40*time.Millisecond), func(s *Simulation) {
			m := &meeting{Simulation: s, random: random, start: time.Now(), senders: map[*Router][]*Sender{}, faults: map[*Router]*routerFault{}}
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
	meetingTemplate = Section("topicTemplate", Attributes{"prefix": "site/news"})
)

const meetingWildcard = "site/news/*"

// A meeting is one run of TestTopicAtRandomBrokers. It uses a single goroutine, whose clients act in [meeting.wait].
type meeting struct {
	*Simulation
	random *rand.Rand
	start  time.Time
	trace  []string

	wildcards bool // most subscriptions are to meetingWildcard, and the brokers have only meetingTemplate

	hub     *Router
	routers []*Router
	brokers [][]*Router // the routers of each
	singles []*Router   // those that have a broker alone, and are not restricted
	sites   []*Router
	faults  map[*Router]*routerFault

	publishing    bool
	senders       map[*Router][]*Sender
	publishes     []publish
	subscriptions []*durableClient
}

// A routerFault is the present fault of a router.
type routerFault struct {
	stopped bool
	heal    func()
}

type publish struct {
	*Delivery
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
	consumer    *Receiver // nil while it has none
	stays       bool      // its first consumer stays attached
	confirmed   time.Time
	received    map[string]bool
}

func (m *meeting) note(format string, args ...any) {
	m.trace = append(m.trace, fmt.Sprintf("%7.2f s: ", time.Since(m.start).Seconds())+fmt.Sprintf(format, args...))
}

// build configures a hub and two or three brokers.
func (m *meeting) build() {
	hub, restrictedPort := RestrictingHub(m.Simulation)
	m.hub, m.routers = hub, []*Router{hub}
	kinds := []string{"interior", "interior", "edge", "restricted", "cluster", "sites"}
	if m.wildcards { // a restricted edge router's wildcard does not outlast its template
		kinds[3] = "interior"
	}
	for i, k := range m.random.Perm(len(kinds))[:2+m.random.IntN(2)] {
		id, kind := string(rune('P'+i)), kinds[k]
		sections := m.randomSections(id, kind)
		var group []*Router
		switch kind {
		case "interior":
			group = []*Router{Interior(m.Simulation, id, append(sections, StoreSection(m.Simulation))...).Join(hub)}
			m.singles = append(m.singles, group[0])
		case "edge":
			group = []*Router{Edge(m.Simulation, id, append(sections, StoreSection(m.Simulation))...).Join(hub)}
			m.singles = append(m.singles, group[0])
		case "restricted":
			group = []*Router{Edge(m.Simulation, "E", append(sections, StoreSection(m.Simulation))...)}
			group[0].ConnectTo(restrictedPort)
		case "cluster":
			for member := range 3 {
				group = append(group, Interior(m.Simulation, fmt.Sprint(id, member), sections...).Join(hub).Join(group...))
			}
			FormCluster(group, nil)
		case "sites":
			first := Interior(m.Simulation, id+"0", sections...).Join(hub)
			group = []*Router{first, Interior(m.Simulation, id+"1").Join(hub, first)}
			FormSites(group[0], group[1])
			m.sites = group
		}
		m.brokers, m.routers = append(m.brokers, group), append(m.routers, group...)
	}
}

// randomSections returns the sections by which a broker has the topics.
func (m *meeting) randomSections(id, kind string) (sections []string) {
	entity, key, names := "topicTemplate", "prefix", Pick(m.random, meetingTopics, []string{"site/news"}, []string{"site/news"})
	if m.wildcards {
		names = []string{"site/news"}
	} else if Chance(m.random, 3) {
		entity, key, names = "topic", "name", meetingTopics
	}
	m.note("%s: %s with %s %v", id, kind, entity, names)
	for _, name := range names {
		values := Attributes{key: name}
		if kind == "sites" {
			values["generateQueueEvents"] = 2
		}
		sections = append(sections, Section(entity, values))
	}
	return slices.Clip(sections)
}

// startApart starts the brokers without the hub, subscribes at them, and then lets them meet.
func (m *meeting) startApart() {
	heal := m.CutOff(m.hub)
	Start(m.hub)
	for _, group := range m.brokers {
		Start(group...)
		time.Sleep(UpTo(m.random, 3*time.Second))
	}
	time.Sleep(15 * time.Second)
	for _, group := range m.brokers {
		for range m.random.IntN(4) {
			m.subscribe(Pick(m.random, group...))
		}
	}
	m.wait(5 * time.Second)
	heal()
	m.awaitMeeting()
}

// awaitMeeting waits until each router reaches all brokers, and starts the publishers. Until then, they could miss an unknown subscription.
func (m *meeting) awaitMeeting() {
	for _, r := range m.routers {
		a := r.Agent(m.Simulation)
		for _, group := range m.brokers {
			isOnline := func(row Attributes) bool {
				return row["online"] == true && strings.HasPrefix(fmt.Sprint(row["router"]), group[0].ID[:1])
			}
			for deadline := time.Now().Add(2 * time.Minute); !slices.ContainsFunc(a.Rows("knownBroker", "router", "online"), isOnline); {
				if time.Sleep(30 * time.Millisecond); time.Now().After(deadline) {
					m.Fatalf("router %s does not reach the broker of %s", r.ID, group[0].ID)
				}
			}
		}
		a.Requests.Conn.Cut()
	}
	m.note("all have met")
	m.publishing = true
}

func (m *meeting) runs(r *Router) bool { return m.faults[r] == nil || !m.faults[r].stopped }

// disturb applies random events, and then ends all faults.
func (m *meeting) disturb() {
	for range 4 + m.random.IntN(10) {
		if m.wildcards && Chance(m.random, 2) {
			m.moveTemplate()
		}
		switch r, event := Pick(m.random, m.routers...), m.random.IntN(12); {
		case event < 3:
			m.heal(Pick(m.random, m.routers...), r)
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
		m.wait(UpTo(m.random, Pick(m.random, 200*time.Millisecond, time.Second, 4*time.Second, 25*time.Second)))
	}
	if Chance(m.random, 6) {
		m.wait(5 * time.Minute)
	}
	m.heal(m.routers...)
	m.wait(5 * time.Second)
	m.wait(time.Minute)
	m.publishing = false
}

func (m *meeting) fail(r *Router) {
	how := Pick(m.random, "kill", "stop", "cut off", "silence")
	m.note("%s %s", how, r.ID)
	switch how {
	case "kill":
		r.Process.Kill()
	case "stop":
		r.Process.Terminate(m.Simulation)
	case "cut off":
		m.faults[r] = &routerFault{heal: m.CutOff(r)}
		return
	default:
		m.faults[r] = &routerFault{heal: m.Network.Block(func(from, to string) bool {
			return simnet.Around(r.ID)(from, to) && !simnet.Around(ClientHost)(from, to)
		})}
		return
	}
	m.faults[r] = &routerFault{stopped: true, heal: func() { Start(r) }}
	delete(m.senders, r)
}

func (m *meeting) heal(routers ...*Router) {
	for _, r := range routers {
		if f := m.faults[r]; f != nil {
			m.note("heal %s", r.ID)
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
	r := Pick(m.random, m.singles...)
	hasIt := func(o *Router) bool { return slices.Contains(o.Sections, meetingTemplate) }
	switch {
	case !m.runs(r):
		return
	case !hasIt(r):
		r.Sections = append(r.Sections, meetingTemplate)
	case m.sites != nil || slices.ContainsFunc(m.routers, func(o *Router) bool { return o != r && hasIt(o) }):
		r.ReplaceSection(meetingTemplate, "")
	}
	m.note("%s has the template: %v", r.ID, hasIt(r))
	r.Reload()
}

func (m *meeting) switchSites() {
	if m.sites == nil || m.faults[m.sites[0]] != nil || m.faults[m.sites[1]] != nil {
		return
	}
	r := Pick(m.random, m.sites...)
	a := r.Agent(m.Simulation)
	defer a.Requests.Conn.Cut()
	_, err := a.Call("PROMOTE", "replicationBridge", "bridge", nil)
	m.note("promote %s: %v", r.ID, err)
}

// forgetForAWhile forgets a broker, subscribes without it, and lets it return. Publishers pause, because they would miss its subscriptions.
func (m *meeting) forgetForAWhile() {
	mayReturn := func(s *durableClient) bool { return s.state > subscribed }
	if len(m.faults) > 0 || len(m.singles) == 0 || slices.ContainsFunc(m.subscriptions, mayReturn) {
		return
	}
	r := Pick(m.random, m.singles...)
	m.wait(15 * time.Second)
	m.publishing = false
	m.wait(2 * time.Second)
	r.Process.Kill()
	delete(m.senders, r)
	m.wait(10 * time.Second)
	m.note("forget %s", r.ID)
	m.hub.Agent(m.Simulation).Must("FORGET", "knownBroker", r.ID+":broker", nil)
	m.wait(2 * time.Second)
	for range 2 {
		if at := Pick(m.random, m.routers...); at != r {
			m.subscribe(at)
		}
	}
	m.wait(Pick(m.random, 3*time.Second, 3*time.Minute))
	Start(r)
	m.awaitMeeting()
}

func (m *meeting) attach(s *durableClient, r *Router) {
	s.consumer = DialAs(m.Simulation, r.Clients, s.name).Session().RequestReceiver(s.topic, DurableSubscriber(s.name))
}

func (m *meeting) subscribe(r *Router) {
	s := &durableClient{
		name: fmt.Sprint("s", len(m.subscriptions)), topic: Pick(m.random, meetingTopics...), stays: Chance(m.random, 3), received: map[string]bool{},
	}
	if m.wildcards && !Chance(m.random, 4) {
		s.topic = meetingWildcard
	}
	m.note("subscribe %s to %s at %s", s.name, s.topic, r.ID)
	m.attach(s, r)
	m.subscriptions = append(m.subscriptions, s)
}

func (m *meeting) unsubscribe(r *Router) {
	if len(m.subscriptions) == 0 {
		return
	}
	if s := Pick(m.random, m.subscriptions...); s.state == subscribed {
		m.note("unsubscribe %s at %s", s.name, r.ID)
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
	s.consumer.Conn.Cut()
	time.Sleep(time.Millisecond)
	for _, body := range Bodies(s.consumer.Unread()) {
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
			if m.publishing && m.runs(r) && Chance(m.random, 2) {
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
	answered, detach := Locked(l.Conn, l.IsAnswered), Locked(l.Conn, func() *amqp.Detach { return l.PeerDetach })
	switch {
	case s.state == subscribing && answered && !l.Refused():
		m.note("%s is confirmed", s.name)
		if s.state, s.confirmed = subscribed, time.Now(); !s.stays {
			s.disconnect()
		}
	case s.state == resuming && answered && detach == nil:
		l.SendDetach()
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
func (m *meeting) publishAt(r *Router) {
	if m.senders[r] == nil {
		s := r.Connect(m.Simulation)
		for _, topic := range meetingTopics {
			a := SenderAttach()
			a.Target.Address = amqp.Some(topic)
			m.senders[r] = append(m.senders[r], &Sender{Link: Locked(s.Conn, func() *Link { return s.SendAttach(topic, a) }), Kind: Named})
		}
	}
	for _, s := range m.senders[r] {
		body := fmt.Sprintf("%d from %s at %.2f s", len(m.publishes), r.ID, time.Since(m.start).Seconds())
		d := s.Prepare(Durable(body))
		if Locked(s.Conn, func() bool { return s.IsAnswered() && d.TryWriteTransfer(&amqp.Transfer{}, d.Payload) }) {
			m.publishes = append(m.publishes, publish{d, body, time.Now()})
		}
	}
}

func (m *meeting) check() {
	for _, r := range m.routers {
		for _, topic := range meetingTopics {
			s, body, at := r.Connect(m.Simulation).Sender(Named, topic), "the last from "+r.ID, time.Now()
			if !s.Within(20*time.Second, func() bool { return s.Credit() > 0 }) {
				status, err := r.Agent(m.Simulation).Call("READ", "nameStatus", topic, nil)
				m.Fatalf("a publisher of %s at %s has no credit: %v %v", topic, r.ID, status, err)
			}
			d := s.Send(Durable(body))
			d.ExpectOutcome(amqp.CodeAccepted)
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
		} else if s.state == unsubscribed && !DialAs(m.Simulation, m.hub.Clients, s.name).Session().FindSubscription(s.name).Refused() {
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
		state := Locked(p.Link.Conn, func() amqp.Raw { return p.PeerState })
		accepted := state != nil && ParseOutcome(state).Code == amqp.CodeAccepted
		if accepted && (p.Link.Address == s.topic || s.topic == meetingWildcard) && p.at.After(s.confirmed) && !s.received[p.body] {
			lost = append(lost, p.body)
		}
	}
	if len(lost) > 0 {
		m.Errorf("%s lacks %d accepted publishes, from %q to %q", s.name, len(lost), lost[0], lost[len(lost)-1])
	}
}
