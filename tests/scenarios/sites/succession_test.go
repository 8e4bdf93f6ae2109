package sites

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"qdrouter/amqp"
	"qdrouter/internal/problem"
	. "qdrouter/tests/internal/client"
	"qdrouter/tests/internal/simnet"
	. "qdrouter/tests/internal/testbed"
)

// A hubPair is two interior routers and a site that connects to the first. Their time-outs are too long to end a dead connection.
type hubPair struct {
	*Simulation
	first, second, site *Router
	ports               map[*Router]int // of the hubs' listeners for the site
	till                *Receiver       // of the site's queue
	sent                int
}

var patient = Attributes{"helloMaxAgeSeconds": 90}

// startHubPair starts the routers. The first hub forwards its queue "prices" to the site's queue "till". standby lists the hubs to
// which the site has further connections.
func startHubPair(t *Simulation, mode string, standby func(p *hubPair) []*Router) *hubPair {
	p := &hubPair{Simulation: t, first: Interior(t, "H1", ForwardingQueue("prices", "till", nil)), ports: map[*Router]int{}}
	p.second, p.site = Interior(t, "H2").Join(p.first), NewRouter(t, "shop", mode, []string{StoreSection(t), QueueSection("till")})
	for _, hub := range []*Router{p.first, p.second} {
		p.ports[hub] = hub.Listen(Attributes{"role": p.site.Role(), "idleTimeoutSeconds": 90})
	}
	if mode == "interior" {
		p.first.Settings = patient
	}
	p.site.ConnectTo(p.ports[p.first])
	Start(p.first, p.second, p.site)
	p.second.AwaitOnline(p.site)
	if standby != nil {
		for i, hub := range standby(p) {
			p.site.AddSection(Section("connector", Attributes{"name": fmt.Sprint("standby", i), "host": "127.0.0.1", "port": p.ports[hub], "role": "edge"}))
		}
	}
	p.openTill()
	time.Sleep(5 * time.Second)
	p.expectReachedWithin(time.Second)
	return p
}

func (p *hubPair) openTill() {
	p.till = p.site.Connect(p).Receiver("till")
	p.till.AcceptAll()
}

// expectReachedWithin checks that a message from the first hub arrives in time, and then that the site's agent answers both hubs.
func (p *hubPair) expectReachedWithin(limit time.Duration) {
	p.Helper()
	began, body := time.Now(), fmt.Sprint(p.sent)
	p.sent++
	p.first.Publish("prices", body)
	p.till.Expect(body)
	agent := map[string]string{"edge": "_edge/shop/$management", "interior": "_topo/0/shop/$management"}[p.site.Mode]
	if took := time.Since(began); took > limit {
		p.Fatalf("the message took %v, want at most %v", took, limit)
	}
	time.Sleep(2 * time.Second) // for the announcements between the hubs
	for _, hub := range []*Router{p.first, p.second} {
		s := hub.Connect(p)
		for range 4 { // balanced over all connections that have the id
			s.AgentAt(agent).Must("READ", "queue", "till", nil)
		}
		s.Conn.Close()
	}
}

func (p *hubPair) expectUplinkKept() {
	p.Helper()
	if events := p.site.Query(p, "event", "what"); slices.ContainsFunc(events, func(e Attributes) bool { return e["what"] == "router lost" }) {
		p.Errorf("the site has lost its uplink: %v", events)
	}
}

func (p *hubPair) restartSite() {
	p.site.Process.Kill()
	Start(p.site)
	p.openTill()
}

// duplicates returns what a router reports about duplicate ids.
func duplicates(r *Router) (texts []string) {
	for _, listed := range r.Problems() {
		if listed.Kind == problem.DuplicateRouter {
			texts = append(texts, listed.Text)
		}
	}
	return texts
}

// EDGE 7: the site is reached over its new connection, and is never reported as two routers.
func TestNewConnectionReplacesItsPredecessor(t *testing.T) {
	t.Parallel()
	const atOnce, redial, silence = 1500 * time.Millisecond, 3500 * time.Millisecond, 6500 * time.Millisecond
	sameHub := func(p *hubPair) []*Router { return []*Router{p.first} }
	otherHub := func(p *hubPair) []*Router { return []*Router{p.second} }
	reset := func(p *hubPair) { p.ResetAt(p.site, p.first) }
	restart := func(p *hubPair) { reset(p); p.restartSite() }
	for _, tt := range []struct {
		name, mode string
		standby    func(*hubPair) []*Router
		fault      func(*hubPair)
		times      int
		limit      time.Duration
	}{
		{"reset at both ends", "edge", nil, func(p *hubPair) { p.Network.Reset(simnet.Between("shop", "H1")) }, 1, redial},
		{"reset at the site", "edge", nil, reset, 12, redial},
		{"two connections to one hub", "edge", sameHub, reset, 3, redial},
		{"failover to another hub", "edge", otherHub, reset, 1, atOnce},
		{"failover to and fro", "edge", otherHub, func(p *hubPair) { p.ResetAt(p.site, []*Router{p.second, p.first}[p.sent%2]) }, 12, atOnce},
		{"standby connections stay", "edge", func(p *hubPair) []*Router { return []*Router{p.first, p.second} }, func(p *hubPair) {
			time.Sleep(time.Minute)
			p.expectUplinkKept()
		}, 1, atOnce},
		{"restart", "edge", nil, restart, 3, silence},
		{"restart after a long outage", "edge", nil, func(p *hubPair) {
			reset(p)
			p.site.Process.Kill()
			time.Sleep(20 * time.Second)
			Start(p.site)
			p.openTill()
		}, 1, atOnce},
		{"restart at another hub", "edge", nil, func(p *hubPair) {
			p.site.Sections = p.site.Sections[:len(p.site.Sections)-1]
			p.site.ConnectTo(p.ports[p.second])
			restart(p)
		}, 1, silence + time.Second},
		{"interior, reset at the site", "interior", nil, reset, 3, redial},
	} {
		Simulated(t, tt.name, func(t *Simulation) {
			p := startHubPair(t, tt.mode, tt.standby)
			for range tt.times {
				tt.fault(p)
				p.expectReachedWithin(tt.limit)
				time.Sleep(4 * time.Second)
			}
			time.Sleep(time.Minute)
			if got := slices.Concat(duplicates(p.first), duplicates(p.second), duplicates(p.site)); len(got) > 0 {
				t.Errorf("one router was reported as two: %q", got)
			}
		})
	}
}

// EDGE 7.2: a second process with the site's id gets nothing while the first lives, and both its ends say so.
func TestLaterProcessDoesNotTakeTheID(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct {
		name               string
		atSecond, whileCut bool
	}{
		{"same hub", false, false},
		{"another hub", true, false},
		{"admitted while the hubs were apart", true, true},
	} {
		Simulated(t, tt.name, func(t *Simulation) {
			p := startHubPair(t, "edge", nil)
			hub, twin := p.first, Edge(t, "shop")
			if tt.atSecond {
				hub = p.second
			}
			twin.ConnectTo(p.ports[hub])
			heal := Nothing
			if tt.whileCut {
				heal = t.Network.Block(simnet.Between("H1", "H2"))
				time.Sleep(10 * time.Second)
			}
			Start(twin)
			thief, owner := twin.Connect(t).RequestReceiver("notices"), p.site.Connect(t).RequestReceiver("notices")
			time.Sleep(time.Second)
			if heal(); tt.whileCut {
				time.Sleep(20 * time.Second)
			}
			notices := hub.Connect(t).Sender(Named, "notices")
			for round := range 12 {
				if round == 6 { // the earlier process keeps its id through a reset
					p.ResetAt(p.site, p.first)
				}
				p.expectReachedWithin(3500 * time.Millisecond)
				notices.Put(Text("notice"))
				owner.Expect("notice")
			}
			thief.Check(thief.Unread(), nil)
			for _, r := range []*Router{hub, twin} {
				if got := fmt.Sprint(duplicates(r)); !strings.Contains(got, "Two edge routers have the id shop: the one at router H1") {
					t.Errorf("router %s reports %s", r.ID, got)
				}
			}

			p.site.Process.Kill()
			time.Sleep(90*time.Second + 5*time.Second) // the listener's idle time-out, and a new attempt
			notices.Put(Text("free"))
			thief.Expect("free")
			if got := slices.Concat(duplicates(hub), duplicates(twin)); len(got) > 0 {
				t.Errorf("the only router with the id is reported: %q", got)
			}
		})
	}
}

// expectServed checks that the replies for a client of an edge router reach it from a hub.
func expectServed(t *Simulation, site, hub *Router) {
	t.Helper()
	replies := site.Connect(t).DynamicReceiver()
	replies.AcceptAll()
	hub.Connect(t).Sender(Anonymous, replies.Answer.Source.Address.V).Put(Text("1"), Text("2"))
	replies.Expect("1", "2")
}

// EDGE 7.2: with default settings, a refused copy gets neither the id nor a message while the site is briefly away.
func TestSiteKeepsItsIDThroughAnInterruption(t *testing.T) {
	t.Parallel()
	uplink := simnet.Between("shop", "H1")
	for name, fault := range map[string]func(t *Simulation, site *Router){
		"reset": func(t *Simulation, _ *Router) { t.Network.Reset(uplink) },
		"stall": func(t *Simulation, _ *Router) {
			heal := t.Network.Block(uplink)
			time.Sleep(7 * time.Second)
			heal()
		},
		"restart": func(_ *Simulation, site *Router) { site.Process.Kill(); Start(site) },
	} {
		for phase := range 5 { // of the copy's attempts
			Simulated(t, fmt.Sprint(name, phase), func(t *Simulation) {
				first := Interior(t, "H1")
				second := Interior(t, "H2").Join(first)
				site, twin := Edge(t, "shop").Join(first), Edge(t, "shop").Join(second)
				Start(first, second, site)
				time.Sleep(10 * time.Second)
				Start(twin)
				thief := twin.Connect(t).RequestReceiver("notices")
				time.Sleep(time.Duration(12+2*phase) * time.Second)
				notices := second.Connect(t).Sender(Anonymous, "notices")
				notices.Send(Text("early"))
				fault(t, site)
				for range 30 {
					notices.Send(Text("meanwhile"))
					time.Sleep(time.Second)
				}
				expectServed(t, site, second)
				thief.Check(thief.Unread(), nil)

				twin.Process.Kill()
				time.Sleep(31 * time.Second)
				if got := duplicates(second); len(got) > 0 {
					t.Errorf("a duplicate that has gone is reported: %q", got)
				}
			})
		}
	}
}

// EDGE 7.2, 7.3: of two restricted edge routers, the one with the better title has the id, whichever came first.
// Between equal titles, the refused one is not told where the other is.
func TestBetterTitleHasTheID(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct {
		name, site, other string // the sources of the two groups
		isEqual           bool
	}{
		{"a wildcard and an implied id", "shop*", "guest/*", false},
		{"a listed id and a wildcard", "shop", "shop*", false},
		{"two wildcards", "shop*", "sho*", true},
	} {
		for _, atSecond := range []bool{false, true} {
			Simulated(t, fmt.Sprint(tt.name, ", at two hubs: ", atSecond), func(t *Simulation) {
				first := Interior(t, "H1", VhostPolicy)
				second := Interior(t, "H2", VhostPolicy).Join(first)
				hub := map[bool]*Router{false: first, true: second}[atSecond]
				site, other := Edge(t, "shop"), Edge(t, "shop")
				site.ConnectTo(first.Group("sites", "edge", BothLists("s", tt.site+", sales")))
				other.ConnectTo(hub.Group("guests", "edge", BothLists("s", tt.other)))
				Start(first, second)
				AwaitMesh(first, second)
				order := map[bool][]*Router{false: {other, site}, true: {site, other}}[tt.isEqual]
				for _, r := range order {
					Start(r)
					time.Sleep(12 * time.Second)
				}
				sales := first.Connect(t).Receiver("sales")
				sales.AcceptAll()
				for range 2 {
					site.Connect(t).Sender(Named, "sales").Put(Text("sale"))
					sales.Expect("sale")
					t.Network.Reset(simnet.Between("shop", "H1"))
					time.Sleep(time.Minute)
				}
				if got := fmt.Sprint(duplicates(other)); tt.isEqual && !strings.Contains(got, "the one that was first keeps it") {
					t.Errorf("the refused router reports %s", got)
				}
			})
		}
	}
}

// keepAlive sends only empty frames on a connection for some seconds.
func keepAlive(c *Conn, seconds int) {
	for range seconds {
		time.Sleep(time.Second)
		c.Socket.Write([]byte{0, 0, 0, 8, 2, 0, 0, 0})
	}
}

// EDGE 7.2: whatever keeps a holder from expiring also proves it.
func TestContestEndsIfTheHolderSendsOnlyEmptyFrames(t *testing.T) {
	t.Parallel()
	Simulated(t, "", func(t *Simulation) {
		hub := Interior(t, "H1")
		port := hub.Listen(Attributes{"role": "edge"})
		Start(hub)
		holder := claimShop(t, port, amqp.List{ticket})
		keepAlive(holder, 1)
		claimShop(t, port, amqp.List{"BBBBBBBBBBBBBBBA"})
		keepAlive(holder, 10)
		if len(duplicates(hub)) == 0 {
			t.Error("the later claim still waits")
		}
	})
}

const ticket = "AAAAAAAAAAAAAAAA"

// claimShop attaches the downlink of the edge router "shop" from a scripted peer. statement may be nil.
func claimShop(t *Simulation, port int, statement any) *Conn {
	a := &amqp.Attach{Role: amqp.RoleReceiver, Target: &amqp.Target{},
		Source: &amqp.Source{Address: amqp.Some("shop"), Capabilities: amqp.AppendSymbol(nil, "qd.router-edge-downlink")}}
	if statement != nil {
		a.Properties = amqp.AppendValue(nil, amqp.Map{{Key: amqp.Symbol("qd.succession"), Value: statement}})
	}
	c := DialAs(t, port, "shop")
	s := c.Session()
	c.Do(func() { s.SendAttach("shop", a) })
	return c
}

// EDGE 7.3: a restricted edge router without a login can neither take an assigned id during a pause of its site, nor occupy it beforehand.
func TestImpliedIDYieldsToAssignedID(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct {
		name                string
		atSecond, isEarlier bool
	}{
		{"later at the same hub", false, false},
		{"later at another hub", true, false},
		{"earlier at the same hub", false, true},
		{"earlier at another hub", true, true},
	} {
		Simulated(t, tt.name, func(t *Simulation) {
			first := Interior(t, "H1", VhostPolicy)
			second := Interior(t, "H2", VhostPolicy).Join(first)
			hub := map[bool]*Router{false: first, true: second}[tt.atSecond]
			restricted := hub.Group("guests", "edge", BothLists("s", "guest/*"))
			p := &hubPair{Simulation: t, site: Edge(t, "shop").Join(first)}
			Start(first, second)
			AwaitMesh(first, second)
			if tt.isEarlier {
				claimShop(t, restricted, amqp.List{ticket})
				time.Sleep(2 * time.Second)
			}
			Start(p.site)
			time.Sleep(2 * time.Second)
			if !tt.isEarlier {
				heal := t.Network.Block(simnet.Between("shop", "H1"))
				claimShop(t, restricted, amqp.List{ticket})
				time.Sleep(7 * time.Second)
				heal()
			}
			expectServed(t, p.site, hub)
			p.expectUplinkKept()
		})
	}
}

// EDGE 7.1, 7.4: whatever a peer states, the site keeps its connection.
func TestPeerCannotEndTheSitesConnection(t *testing.T) {
	t.Parallel()
	for name, statement := range map[string]any{
		"nothing":           nil,
		"a ticket":          amqp.List{ticket},
		"guessed secrets":   amqp.List{ticket, "shop", "", "guess"},
		"a malformed list":  amqp.List{int32(1), true},
		"a malformed value": "shop",
	} {
		Simulated(t, name, func(t *Simulation) {
			p := startHubPair(t, "edge", nil)
			claimShop(t, p.ports[p.first], statement)
			claimShop(t, p.ports[p.second], statement)
			time.Sleep(30 * time.Second)
			p.first.Publish("prices", "still")
			p.till.Expect("still")
			p.expectUplinkKept()
		})
	}
}
