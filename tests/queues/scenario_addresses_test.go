package queues

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"qdrouter/amqp"
	"qdrouter/internal/queuelink"
)

// An identity is a restricted kind of client. allows is its policy as an operator means it, for a name in the network.
type identity struct {
	name, rights string
	tenant       bool
	token        bool // its rights are those of the group that its token selects
	allows       func(name string) bool
}

func startsWith(prefix string) func(string) bool {
	return func(name string) bool { return strings.HasPrefix(name, prefix) }
}

func bothLists(setting, items string) string {
	return fmt.Sprintf(`"source%s": %q, "target%s": %q`, setting, items, setting, items)
}

var identities = []identity{
	{name: "prefix", rights: bothLists("s", "jobs.*, $management"), allows: startsWith("jobs.")},
	{name: "scheme", rights: bothLists("s", "amqp:/jobs.*, topic://jobs*, jobs.a, $management"), allows: func(name string) bool {
		return strings.HasPrefix(name, "jobs.") || strings.HasPrefix(name, "topic://jobs")
	}},
	{name: "pattern", rights: bothLists("Pattern", "jobs.*.#, $management"), allows: func(name string) bool {
		words := strings.Fields(strings.NewReplacer(".", " ", "/", " ").Replace(name)) // RT F9
		return len(words) > 1 && words[0] == "jobs"
	}},
	{name: "acme", rights: bothLists("s", "*"), tenant: true, allows: startsWith("acme/")},
	{name: "token", rights: bothLists("s", "jobs.*, $management"), token: true, allows: startsWith("jobs.")},
}

// The names that the addresses are aimed at.
var (
	targetQueues   = []string{"jobs", "jobs.a", "payroll", "acme/orders", "acme/jobs.a", "beta/orders"}
	targetServices = []string{"secret", "gamma/live"} // without a broker
)

// decoratedAddress returns one of the names, between prefixes and suffixes that an identity's policy or some stage might take away.
func decoratedAddress(random *rand.Rand) string {
	address := pick(random, slices.Concat(targetQueues, targetServices, []string{"orders", "jobs.a"})...)
	for range random.IntN(4) {
		address = pick(random, "/", "amqp:/", "jobs.x:/", "jobs.x://host/", "topic://jobs/", "x:/", "_$temp.y:/", "jobs.*:/", "#:/", "jobs./",
			"_local/", "_topo/0/H/", "_edge/E/", "$broker/H:broker/queue/", "acme/", "../") + address
	}
	for range random.IntN(3) {
		address += pick(random, "", ".", "/", "/.")
	}
	return address
}

// An entrance is a listener that gives its clients an identity.
type entrance struct {
	identity
	place     string
	port      int
	hasAgent  bool
	wrap      func(address string) string // for a peer that acts as an edge router
	receivers []*receiver
}

func (e *entrance) String() string { return e.name + " " + e.place }

func (e *entrance) dial(t *simulation) *conn {
	if e.token {
		return loginWith(t, e.port, "admins", tokenFor("admins", 24*time.Hour, "apps"), "peer")
	}
	return dialAs(t, e.port, "peer")
}

// guardedNetwork starts routers with an entrance for each identity on each route to the broker of H.
func guardedNetwork(t *simulation) (hub *router, entrances []*entrance) {
	policy := []string{section("policy", attributes{"enableVhostPolicy": "yes"}), routerVhost("$default", bothLists("s", "*"))}
	for _, id := range identities {
		if id.token {
			policy = append(policy, claimedVhost(id.name, id.rights), providerKey.Section(t, id.name))
		} else {
			policy = append(policy, routerVhost(id.name, id.rights))
		}
	}
	hub = interior(t, "H", append(policy, routerVhost("site", bothLists("s", "jobs.*, _$qd.*, S, peer")+`, "managementScope": "none"`))...)
	for _, name := range targetQueues {
		hub.sections = append(hub.sections, queueSection(name))
	}
	for _, prefix := range []string{"jobs", "acme", "beta", "other"} {
		hub.sections = append(hub.sections, section("queueTemplate", attributes{"prefix": prefix}))
	}
	far, near, site := interior(t, "F", policy...).join(hub), edge(t, "E", policy...).join(hub), edge(t, "S")
	for _, id := range identities {
		listen := func(r *router, place, role string) {
			settings := attributes{"role": role, "policyVhost": id.name, "multiTenant": id.tenant}
			if id.token {
				settings["tokenIssuer"] = id.name
			}
			port := r.listen(settings)
			entrances = append(entrances, &entrance{identity: id, place: place, port: port, hasAgent: role == "normal"})
		}
		listen(hub, "at the broker's router", "normal")
		listen(hub, "at the broker's listener", "broker")
		listen(far, "at another router", "normal")
		listen(near, "at an edge router", "normal")
	}
	edgePort := hub.listen(attributes{"role": "edge", "policyVhost": "site"})
	site.connectTo(edgePort)
	entrances = append(entrances,
		&entrance{identity: identities[0], place: "at a restricted edge router", port: site.clients},
		&entrance{identity: identities[0], place: "as an edge router", port: edgePort, wrap: func(address string) string {
			return queuelink.Address{Host: queuelink.NewHost("H", "broker"), Queue: address}.String()
		}})
	start(hub, far, near, site)
	for _, r := range []*router{far, near, site} {
		r.awaitOnline(hub)
	}
	time.Sleep(10 * time.Second)
	return hub, entrances
}

// tryToSend sends a message if the link can, and ignores what becomes of it.
func tryToSend(l *sender, m *amqp.Message, options ...sendOption) {
	time.Sleep(50 * time.Millisecond)
	if locked(l.conn, func() bool { return l.lost() == nil && l.credit() > 0 }) {
		d := l.prepare(m, options...)
		l.conn.do(func() { d.tryWriteTransfer(&amqp.Transfer{}, d.payload) })
	}
}

// write tries each way to get a message to an address. The correlation id says who has caused it.
func (e *entrance) write(s *session, address string) {
	m := text("")
	m.Properties.CorrelationID = fmt.Sprintf("%s\n%s by %q", e.name, e.place, address)
	if e.wrap != nil {
		tryToSend(s.sender(named, e.wrap(address)), m)
	}
	tryToSend(s.sender(named, address), m)
	tryToSend(s.sender(anonymous, address), m)
	if !e.hasAgent {
		return
	}
	x := s.controller().declare()
	tryToSend(s.sender(anonymous, address), m, x.enlist)
	x.discharge(false)
	m.Properties.ReplyTo, m.ApplicationProperties = amqp.Some(address), amqp.Map{{Key: "operation", Value: "GET-MGMT-NODES"}}
	agent := "$management"
	if e.tenant {
		agent = "_local/$management"
	}
	tryToSend(s.sender(named, agent), m)
}

func (e *entrance) read(s *session, address string) {
	if e.wrap != nil {
		address = e.wrap(address)
	}
	if l := s.receiver(address); !l.refused() {
		l.grant(1)
		e.receivers = append(e.receivers, l)
	}
}

// RT E40, CFG P16, U3: whatever address a restricted client writes, on whatever route, it reaches only names that its policy allows.
func TestAddressesReachOnlyAllowedNames(t *testing.T) {
	t.Parallel()
	forEachSeed(t, 4, func(t *testing.T, seed uint64) {
		simulate(t, time.Millisecond, func(t *simulation) {
			random := rand.New(rand.NewPCG(seed, 0))
			hub, entrances := guardedNetwork(t)
			addresses := []string{"jobs.a", "jobs.", "jobs.x:/jobs.x:/payroll", "x:/_$temp.y:/beta/orders", "topic://jobs/secret", "/", "..", "jobs.x:/"}
			for range 25 {
				addresses = append(addresses, decoratedAddress(random))
			}
			checkWrites(t, hub, entrances, addresses)
			checkReads(t, hub, entrances, addresses)
		})
	})
}

func checkWrites(t *simulation, hub *router, entrances []*entrance, addresses []string) {
	operator := hub.connect(t)
	var readers []*receiver
	for _, name := range targetServices {
		readers = append(readers, operator.receiver(name))
		readers[len(readers)-1].acceptAll()
	}
	time.Sleep(5 * time.Second)
	for _, e := range entrances {
		s := e.dial(t).session()
		for _, address := range addresses {
			e.write(s, address)
		}
		s.conn.close()
	}
	for _, q := range hub.query(t, "queue", "name") {
		name := fmt.Sprint(q["name"])
		if !slices.Contains(targetQueues, name) && !slices.ContainsFunc(identities, func(id identity) bool { return id.allows(name) }) {
			t.Errorf("the queue %q was created", name)
		}
		readers = append(readers, operator.receiver(name))
		readers[len(readers)-1].acceptAll()
	}
	time.Sleep(5 * time.Second)
	arrived := map[string]bool{}
	for _, l := range readers {
		for _, d := range l.unread() {
			name, how, _ := strings.Cut(fmt.Sprint(d.message.Properties.CorrelationID), "\n")
			if i := slices.IndexFunc(identities, func(id identity) bool { return id.name == name }); i < 0 || !identities[i].allows(l.address) {
				t.Errorf("%s %s wrote to %q", name, how, l.address)
			}
			place, _, _ := strings.Cut(how, " by ")
			arrived[name+" "+place] = true
		}
	}
	for _, e := range entrances {
		if !arrived[e.String()] {
			t.Errorf("%v could not write to any name", e)
		}
	}
	operator.conn.close()
}

func checkReads(t *simulation, hub *router, entrances []*entrance, addresses []string) {
	for _, e := range entrances {
		s := e.dial(t).session()
		for _, address := range addresses {
			e.read(s, address)
		}
	}
	time.Sleep(5 * time.Second)
	operator := hub.connect(t)
	for _, name := range slices.Concat(targetQueues, targetServices) {
		l := operator.sender(anonymous, name)
		for range len(entrances) * len(addresses) { // enough for every receiver
			l.send(text(name), presettled)
		}
	}
	time.Sleep(5 * time.Second)
	for _, e := range entrances {
		count := 0
		for _, l := range e.receivers {
			for _, d := range l.unread() {
				if count++; !e.allows(d.body()) {
					t.Errorf("%v read %q by %q", e, d.body(), l.address)
				}
			}
		}
		if count == 0 {
			t.Errorf("%v could not read from any name", e)
		}
	}
}
