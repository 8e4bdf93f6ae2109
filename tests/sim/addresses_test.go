package sim

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"qdrouter/amqp"
	"qdrouter/internal/queuelink"
	. "qdrouter/tests/internal/client"
	. "qdrouter/tests/internal/testbed"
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

var identities = []identity{
	{name: "prefix", rights: BothLists("s", "jobs.*, $management"), allows: startsWith("jobs.")},
	{name: "scheme", rights: BothLists("s", "amqp:/jobs.*, topic://jobs*, jobs.a, $management"), allows: func(name string) bool {
		return strings.HasPrefix(name, "jobs.") || strings.HasPrefix(name, "topic://jobs")
	}},
	{name: "pattern", rights: BothLists("Pattern", "jobs.*.#, $management"), allows: func(name string) bool {
		words := strings.Fields(strings.NewReplacer(".", " ", "/", " ").Replace(name)) // RT F9
		return len(words) > 1 && words[0] == "jobs"
	}},
	{name: "acme", rights: BothLists("s", "*"), tenant: true, allows: startsWith("acme/")},
	{name: "token", rights: BothLists("s", "jobs.*, $management"), token: true, allows: startsWith("jobs.")},
}

// The names that the addresses are aimed at.
var (
	targetQueues   = []string{"jobs", "jobs.a", "payroll", "acme/orders", "acme/jobs.a", "beta/orders"}
	targetServices = []string{"secret", "gamma/live"} // without a broker
)

// decoratedAddress returns one of the names, between prefixes and suffixes that an identity's policy or some stage might take away.
func decoratedAddress(random *rand.Rand) string {
	address := Pick(random, slices.Concat(targetQueues, targetServices, []string{"orders", "jobs.a"})...)
	for range random.IntN(4) {
		address = Pick(random, "/", "amqp:/", "jobs.x:/", "jobs.x://host/", "topic://jobs/", "x:/", "_$temp.y:/", "jobs.*:/", "#:/", "jobs./",
			"_local/", "_topo/0/H/", "_edge/E/", "$broker/H:broker/queue/", "acme/", "../") + address
	}
	for range random.IntN(3) {
		address += Pick(random, "", ".", "/", "/.")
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
	receivers []*Receiver
}

func (e *entrance) String() string { return e.name + " " + e.place }

func (e *entrance) dial(t *Simulation) *Conn {
	if e.token {
		return LoginWith(t, e.port, "admins", TokenFor("admins", 24*time.Hour, "apps"), "peer")
	}
	return DialAs(t, e.port, "peer")
}

// guardedNetwork starts routers with an entrance for each identity on each route to the broker of H.
func guardedNetwork(t *Simulation) (hub *Router, entrances []*entrance) {
	policy := []string{Section("policy", Attributes{"enableVhostPolicy": "yes"}), RouterVhost("$default", BothLists("s", "*"))}
	for _, id := range identities {
		if id.token {
			policy = append(policy, ClaimedVhost(id.name, id.name, id.rights), ProviderKey.Section(t, id.name))
		} else {
			policy = append(policy, RouterVhost(id.name, id.rights))
		}
	}
	hub = Interior(t, "H", append(policy, RouterVhost("site", BothLists("s", "jobs.*, _$qd.*, S, peer")+`, "managementScope": "none"`))...)
	for _, name := range targetQueues {
		hub.Sections = append(hub.Sections, QueueSection(name))
	}
	for _, prefix := range []string{"jobs", "acme", "beta", "other"} {
		hub.Sections = append(hub.Sections, Section("queueTemplate", Attributes{"prefix": prefix}))
	}
	far, near, site := Interior(t, "F", policy...).Join(hub), Edge(t, "E", policy...).Join(hub), Edge(t, "S")
	for _, id := range identities {
		listen := func(r *Router, place, role string) {
			settings := Attributes{"role": role, "policyVhost": id.name, "multiTenant": id.tenant}
			if id.token {
				settings["tokenIssuer"] = id.name
			}
			port := r.Listen(settings)
			entrances = append(entrances, &entrance{identity: id, place: place, port: port, hasAgent: role == "normal"})
		}
		listen(hub, "at the broker's router", "normal")
		listen(hub, "at the broker's listener", "broker")
		listen(far, "at another router", "normal")
		listen(near, "at an edge router", "normal")
	}
	edgePort := hub.Listen(Attributes{"role": "edge", "policyVhost": "site"})
	site.ConnectTo(edgePort)
	entrances = append(entrances,
		&entrance{identity: identities[0], place: "at a restricted edge router", port: site.Clients},
		&entrance{identity: identities[0], place: "as an edge router", port: edgePort, wrap: func(address string) string {
			return queuelink.Address{Host: queuelink.NewHost("H", "broker"), Queue: address}.String()
		}})
	Start(hub, far, near, site)
	for _, r := range []*Router{far, near, site} {
		r.AwaitOnline(hub)
	}
	time.Sleep(10 * time.Second)
	return hub, entrances
}

// tryToSend sends a message if the link can, and ignores what becomes of it.
func tryToSend(l *Sender, m *amqp.Message, options ...SendOption) {
	time.Sleep(50 * time.Millisecond)
	if Locked(l.Conn, func() bool { return l.Lost() == nil && l.Credit() > 0 }) {
		d := l.Prepare(m, options...)
		l.Conn.Do(func() { d.TryWriteTransfer(&amqp.Transfer{}, d.Payload) })
	}
}

// write tries each way to get a message to an address. The correlation id says who has caused it.
func (e *entrance) write(s *Session, address string) {
	m := Text("")
	m.Properties.CorrelationID = fmt.Sprintf("%s\n%s by %q", e.name, e.place, address)
	if e.wrap != nil {
		tryToSend(s.Sender(Named, e.wrap(address)), m)
	}
	tryToSend(s.Sender(Named, address), m)
	tryToSend(s.Sender(Anonymous, address), m)
	if !e.hasAgent {
		return
	}
	x := s.Controller().Declare()
	tryToSend(s.Sender(Anonymous, address), m, x.Enlist)
	x.Discharge(false)
	m.Properties.ReplyTo, m.ApplicationProperties = amqp.Some(address), amqp.Map{{Key: "operation", Value: "GET-MGMT-NODES"}}
	agent := "$management"
	if e.tenant {
		agent = "_local/$management"
	}
	tryToSend(s.Sender(Named, agent), m)
}

func (e *entrance) read(s *Session, address string) {
	if e.wrap != nil {
		address = e.wrap(address)
	}
	if l := s.Receiver(address); !l.Refused() {
		l.Grant(1)
		e.receivers = append(e.receivers, l)
	}
}

// RT E40, CFG P16, U3: whatever address a restricted client writes, on whatever route, it reaches only names that its policy allows.
func TestAddressesReachOnlyAllowedNames(t *testing.T) {
	t.Parallel()
	forEachSeed(t, 4, func(t *testing.T, seed uint64) {
		Simulate(t, time.Millisecond, func(t *Simulation) {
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

func checkWrites(t *Simulation, hub *Router, entrances []*entrance, addresses []string) {
	operator := hub.Connect(t)
	var readers []*Receiver
	for _, name := range targetServices {
		readers = append(readers, operator.Receiver(name))
		readers[len(readers)-1].AcceptAll()
	}
	time.Sleep(5 * time.Second)
	for _, e := range entrances {
		s := e.dial(t).Session()
		for _, address := range addresses {
			e.write(s, address)
		}
		s.Conn.Close()
	}
	for _, q := range hub.Query(t, "queue", "name") {
		name := fmt.Sprint(q["name"])
		if !slices.Contains(targetQueues, name) && !slices.ContainsFunc(identities, func(id identity) bool { return id.allows(name) }) {
			t.Errorf("the queue %q was created", name)
		}
		readers = append(readers, operator.Receiver(name))
		readers[len(readers)-1].AcceptAll()
	}
	time.Sleep(5 * time.Second)
	arrived := map[string]bool{}
	for _, l := range readers {
		for _, d := range l.Unread() {
			name, how, _ := strings.Cut(fmt.Sprint(d.Message.Properties.CorrelationID), "\n")
			if i := slices.IndexFunc(identities, func(id identity) bool { return id.name == name }); i < 0 || !identities[i].allows(l.Address) {
				t.Errorf("%s %s wrote to %q", name, how, l.Address)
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
	operator.Conn.Close()
}

func checkReads(t *Simulation, hub *Router, entrances []*entrance, addresses []string) {
	for _, e := range entrances {
		s := e.dial(t).Session()
		for _, address := range addresses {
			e.read(s, address)
		}
	}
	time.Sleep(5 * time.Second)
	operator := hub.Connect(t)
	for _, name := range slices.Concat(targetQueues, targetServices) {
		l := operator.Sender(Anonymous, name)
		for range len(entrances) * len(addresses) { // enough for every receiver
			l.Send(Text(name), Presettled)
		}
	}
	time.Sleep(5 * time.Second)
	for _, e := range entrances {
		count := 0
		for _, l := range e.receivers {
			for _, d := range l.Unread() {
				if count++; !e.allows(d.Body()) {
					t.Errorf("%v read %q by %q", e, d.Body(), l.Address)
				}
			}
		}
		if count == 0 {
			t.Errorf("%v could not read from any name", e)
		}
	}
}
