package directory

import (
	"bytes"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"qdrouter/address"
	"qdrouter/internal/queuelink"
)

// viewOf returns the view of a site whose sources and targets are the items.
func viewOf(items string) *View {
	list := address.NewList(strings.Fields(items))
	return &View{Allows: func(name string) bool { return list.Has(name, "") }, Shapes: list.Shapes("")}
}

// addViewer adds a restricted site without a broker.
func (n *network) addViewer(id, items string) *router {
	r := n.addSite(id)
	r.view = viewOf(items)
	return r
}

func (r *router) knownNames() string {
	var names []string
	for key := range r.holders {
		if key != someTopic {
			names = append(names, key.Name)
		}
	}
	slices.Sort(names)
	return strings.Join(names, " ")
}

// QUEUE 2.16
func TestViewShows(t *testing.T) {
	template := func(prefix string) Key { return Key{prefix, true} }
	for _, c := range []struct {
		items string
		key   Key
		want  bool
	}{
		{"sales", named("sales"), true},
		{"sales", named("sales.eu"), false},
		{"shop1.*", named("shop1.a"), true},
		{"shop1.*", named("shop1/a"), false},
		{"shop1.*", named("shop10.a"), false},
		{"shop1.*", template("shop1"), true},
		{"shop1.*", template("shop1.jobs"), true},
		{"shop1.*", template("shop"), false},
		{"shop1.*", template("*.jobs"), true},
		{"jobs/a/b", template("jobs.a"), true},
		{"jobs/a/b", template("jobs.b"), false},
		{"jobs-a", template("jobs-"), true},
		{"jobs", template("jobs-"), false},
		{"news.eu", named("news.#"), true},
		{"news.eu", named("news.us.#"), false},
		{"news.eu", named("news.#::secret"), false},
		{"news.eu", named("news.*.x::secret"), false},
		{"news.eu", named("news.eu").receipt(), true},
		{"news.eu", named("news.us").receipt(), false},
		{"news.eu", template("news").receipt(), true},
	} {
		n := newNetwork(t)
		hub := n.add("Hub").put(c.key, topic)
		for i := range 2 * shortList {
			hub.put(named(fmt.Sprint("other", i)), queue)
		}
		early, late := n.addViewer("Early", c.items), n.addViewer("Late", c.items)
		hub.drop(c.key)
		n.connect(early, hub)
		hub.put(c.key, topic)
		n.connect(late, hub)
		for _, site := range []*router{early, late} {
			if got := site.knownNames(); got != map[bool]string{true: c.key.Name}[c.want] {
				t.Errorf("%s with the rights %q, and the key %+v: it knows %q", site.Router, c.items, c.key, got)
			}
		}
	}
}

// QUEUE 2.16: the site V may use sales and the queue of S0. No byte on its connection names anything else.
func TestSiteWithAView(t *testing.T) {
	type fleet struct {
		*network
		hub, used, other, v *router
	}
	reconnect := func(f fleet, items string) {
		f.v.isolate()
		if f.v.view = nil; items != "" {
			f.v.view = viewOf(items)
		}
		f.connect(f.v, f.hub)
	}
	for name, c := range map[string]struct {
		events func(fleet)
		want   string
	}{
		"nothing happens": {func(fleet) {}, "S0 sales"},
		"all are watched": {func(f fleet) { f.v.UseAll(); f.settle(); f.expect("S0", "queue S0 / S0", f.v) }, "S0 sales"},
		"a name is used":  {func(f fleet) { f.v.UseName("S0"); f.settle(); f.expect("S0", "queue S0 / S0", f.v) }, "S0 sales"},
		"hidden changes": {func(f fleet) {
			f.v.UseAll()
			f.hub.put(named("secret2"), topic).drop(named("secret"))
			f.other.put(named("secret3"), queue)
		}, "S0 sales"},
		"a name is deleted": {func(f fleet) { f.hub.drop(named("sales")); f.used.drop(named("S0")) }, ""},
		"a watched site loses its last name, and regains it": {func(f fleet) {
			f.v.UseName("S0")
			f.settle()
			f.used.drop(named("S0"))
			f.expect("S0", "ordinary", f.v)
			f.used.put(named("S0"), queue)
			f.expect("S0", "queue S0 / S0", f.v)
		}, "S0 sales"},
		"a name is deleted while it is cut off": {func(f fleet) { f.v.isolate(); f.used.drop(named("S0")); f.connect(f.v, f.hub) }, "sales"},
		"a hidden site is forgotten":            {func(f fleet) { f.other.isolate(); f.hub.mustForget(f.other); f.connect(f.other, f.hub) }, "S0 sales"},
		"a known site is forgotten":             {func(f fleet) { f.used.isolate(); f.hub.mustForget(f.used) }, "sales"},
		"waves pass": {func(f fleet) {
			for _, r := range []*router{f.hub, f.used, f.other} {
				r.Confirm("wave"+fmt.Sprint(len(r.names), r == f.used), r.header.ID)
				if f.settle(); len(r.confirmed) != 1 {
					f.Errorf("the wave of %s does not end", r.Router)
				}
			}
		}, "S0 sales"},
		"it restarts":               {func(f fleet) { f.v.restart(f.v.Save().Bytes()); f.connect(f.v, f.hub) }, "S0 sales"},
		"the hub has lost its file": {func(f fleet) { f.hub.restart(nil); f.connect(f.v, f.hub) }, "S0 sales"},
		"it loses rights":           {func(f fleet) { reconnect(f, "none") }, ""},
		"it gains rights":           {func(f fleet) { reconnect(f, "none"); reconnect(f, "sales S0") }, "S0 sales"},
		"it gains the right to an offline broker whose empty excerpt it has expired": {func(f fleet) {
			reconnect(f, "none")
			f.hub.stopBroker()
			f.wait(3 * sweepInterval)
			reconnect(f, "sales")
		}, "sales"},
	} {
		t.Run(name, func(t *testing.T) {
			n := newNetwork(t)
			hub, sites := n.fleet(1)
			other := n.addSite("Elsewhere").put(named("secret1"), queue)
			n.connect(other, hub.put(named("secret"), queue))
			v := n.addViewer("V", "sales S0")
			n.connect(v, hub)
			c.events(fleet{n, hub, sites[0], other, v})
			if got := v.knownNames(); got != c.want {
				t.Errorf("the site knows %q, want %q", got, c.want)
			}
			if bytes.Contains(v.received, []byte("secret")) || bytes.Contains(v.received, []byte("Elsewhere")) || !bytes.Contains(v.received, []byte("sales")) {
				t.Errorf("the site has received %q", v.received)
			}
		})
	}
}

// QUEUE 2.16, 10.3: a site enforces client ids at the registrar of all routers, although it may use no topic.
func TestSiteWithAViewKnowsTheRegistrar(t *testing.T) {
	for _, id := range []string{"Hub", "Aberdeen"} {
		n := newNetwork(t)
		hub, site, v := n.add("Hub"), n.addSite("Aberdeen"), n.addViewer("V", "none")
		n.connect(site, hub)
		n.connect(v, hub)
		registrar := map[string]*router{"Hub": hub, "Aberdeen": site}[id].put(named("secret"), topic)
		v.UseAll()
		n.settle()
		if !v.KnowsTopic() || v.Registrar() != registrar.header.Host || v.knownNames() != "" {
			t.Errorf("the site has the registrar %q and the names %q, want %s and none", v.Registrar(), v.knownNames(), id)
		}
		if registrar.drop(named("secret")); v.KnowsTopic() {
			t.Errorf("the site knows a topic after %s has deleted the last", id)
		}
	}
}

// QUEUE 2.16: whatever rights a site has had, it ends with the names of its present ones, and no excerpt damages a list.
func TestRandomRightsConverge(t *testing.T) {
	names := strings.Fields("a.1 a.2 b.1 b.2 c.1 c.2")
	for seed := range uint64(100) {
		n, random := newNetwork(t), rand.New(rand.NewPCG(seed, 2))
		hub, sites := n.fleet(3)
		hubs, brokers, v := []*router{hub, n.add("Hub2")}, append(sites, hub), n.addViewer("V", "a.*")
		n.connect(hubs[1], hub)
		uplink := n.connect(v, hub)
		for step := range 60 {
			r, key := brokers[random.IntN(len(brokers))], named(names[random.IntN(len(names))])
			switch uplink.held = random.IntN(3) == 0; random.IntN(8) {
			case 0, 1:
				r.put(key, Entry{Durable: true, Topic: random.IntN(4) == 0})
			case 2:
				r.drop(key)
			case 3:
				v.UseName(key.Name)
			case 4:
				v.UseAll()
			case 5:
				n.wait(int64(random.IntN(WatchLifetime)))
				v.ExpireWatches()
			case 6:
				v.restart(v.Save().Bytes())
				fallthrough
			default:
				v.isolate()
				v.view = []*View{nil, viewOf("a.*"), viewOf("b.1 c.*"), viewOf("a.1 S1")}[random.IntN(4)]
				uplink = n.dial(v, hubs[random.IntN(2)])
			}
			if n.settle(); uplink.held {
				continue
			}
			for _, r := range brokers {
				for _, at := range []*router{hubs[0], hubs[1], v} {
					want, got := maps.Clone(r.names), map[Key]Entry{}
					maps.DeleteFunc(want, func(key Key, _ Entry) bool { return at.view != nil && !at.view.Allows(key.Name) })
					if l := at.lists[r.header.ID]; l != nil {
						got = maps.Clone(l.entries)
					}
					if at.view != nil {
						delete(got, someTopic)
					}
					if !maps.Equal(got, want) {
						t.Fatalf("seed %d, step %d: %s has %v of %s, want %v", seed, step, at.Router, got, r.Router, want)
					}
				}
			}
		}
	}
}

// connectShops connects restricted sites with three names each to a new hub that has a feed for each.
// It returns how often the hub has consulted a view, and the bytes that it has sent.
func connectShops(t testing.TB, count int, withViews bool) (hub *Directory, checks, sent int) {
	hub = newNetwork(t).add("Hub").Directory
	central := map[Key]Entry{named("sales"): queue}
	for i := range count {
		central[named(fmt.Sprint("prices::shop", i))] = queue
	}
	hub.State(Header{ID: "hub", Host: queuelink.NewHost("Hub", "broker"), Store: "s"}, central)
	for i := range count {
		id := fmt.Sprint("shop", i)
		p, host := hub.AddPeer(id, Edge, id), queuelink.NewHost(id, "broker")
		if v := viewOf("sales " + id + ".*"); withViews {
			p.SetView(View{Shapes: v.Shapes, Allows: func(name string) bool { checks++; return v.Allows(name) }})
		}
		watchAll := appendItem(nil, itemWatch, appendSiteStamp(appendFlag(appendText(nil, allSites), withViews), stamp{}))
		if err := p.Receive(appendSummaryEnd(watchAll, false, sum{})); err != nil {
			t.Fatal(err)
		}
		hub.Hear(Source{host, id}, queuelink.Record{Kind: queuelink.Online, Host: host}, Present)
		for _, name := range []string{".sales", ".prices", ".stock"} {
			hub.Hear(Source{host, id}, queuelink.Record{Kind: queuelink.Live, Host: host, Name: id + name}, Present)
		}
		hub.Update()
		for awake := range hub.Awake() {
			for awake.HasNext() {
				sent += len(awake.Next())
			}
		}
	}
	return hub, checks, sent
}

// QUEUE 2.16: the work, traffic and memory for one site do not grow with the fleet.
func TestCostOfAViewIsIndependentOfTheFleet(t *testing.T) {
	_, fewChecks, fewBytes := connectShops(t, 100, true)
	hub, checks, sent := connectShops(t, 1000, true)
	if checks > 11*fewChecks || sent > 11*fewBytes {
		t.Errorf("%d checks and %d bytes for 100 sites, but %d and %d for 1,000", fewChecks, fewBytes, checks, sent)
	}
	for p := range hub.peers {
		if kept := len(p.has) + len(p.view.sent) + len(p.view.changed) + len(p.view.missing); kept > 2 {
			t.Fatalf("the hub keeps the state of %d lists for %s, want its own list and that site's", kept, p.router)
		}
	}
}

func BenchmarkConnectShops(b *testing.B) {
	for _, c := range []struct {
		count     int
		withViews bool
	}{{1000, false}, {1000, true}, {10_000, true}} {
		b.Run(fmt.Sprintf("sites=%d/views=%v", c.count, c.withViews), func(b *testing.B) {
			for b.Loop() {
				_, _, sent := connectShops(b, c.count, c.withViews)
				b.ReportMetric(float64(sent/c.count), "sent-B/site")
			}
		})
	}
}
