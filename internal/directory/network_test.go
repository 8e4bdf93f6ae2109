package directory

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"qdrouter/internal/queuelink"
)

// A network is some directories on one fake clock. It stands in for the routers: it carries the peers' messages, and the records that
// say which hosts are online.
type network struct {
	testing.TB
	now     int64
	routers []*router
	wires   []*wire
}

// A router is a directory, and at most one broker.
type router struct {
	*Directory
	net            *network
	edge           bool
	inUse          map[Key]bool
	besideDispatch bool // it has a neighbour that exchanges no lists
	confirmed      []Confirmation
	told           map[queuelink.Host]Announcement

	view     *View  // makes a site restricted
	received []byte // the messages to a site with a view

	header  Header
	names   map[Key]Entry
	running bool // its broker
}

// A wire is a connection. Index 0 is the end that has connected.
type wire struct {
	ends  [2]*router
	peers [2]*Peer
	sent  [2]int // bytes
	held  bool   // it carries no lists for now
}

var (
	queue = Entry{Durable: true}
	topic = Entry{Durable: true, Topic: true}
)

func named(name string) Key { return Key{Name: name} }

func newNetwork(t testing.TB) *network { return &network{TB: t, now: 1_800_000_000_000} }

// add adds a router. Its broker has a store, and has not started.
func (n *network) add(id string) *router {
	host := queuelink.NewHost(id, "broker")
	r := &router{net: n, header: Header{ID: BrokerID(host, "store-"+id), Host: host, Store: "store-" + id}, names: map[Key]Entry{}}
	r.boot(id)
	n.routers = append(n.routers, r)
	return r
}

// chain adds routers, each connected to the one before it.
func (n *network) chain(ids ...string) (routers []*router) {
	for i, id := range ids {
		if routers = append(routers, n.add(id)); i > 0 {
			n.connect(routers[i], routers[i-1])
		}
	}
	return routers
}

func (r *router) boot(id string) {
	r.told = map[queuelink.Host]Announcement{}
	r.Directory = New(Config{
		Router: id, Edge: r.edge, Now: func() int64 { return r.net.now },
		InUse: func() map[Key]bool { return r.inUse }, HasDispatchNeighbour: func() bool { return r.besideDispatch },
	})
}

// restart replaces the directory by one with the content of a state file, which may be nil.
func (r *router) restart(file []byte) {
	r.net.Helper()
	r.isolate()
	r.boot(r.Router)
	if file != nil {
		if err := r.Load(file); err != nil {
			r.net.Fatal(err)
		}
	}
	if r.running {
		r.State(r.header, r.names)
	}
	r.Start()
	r.net.settle()
}

func (r *router) inMemory() *router {
	r.header.ID, r.header.Store = BrokerID(r.header.Host, ""), ""
	return r
}

// put creates or changes a name, and starts the broker if necessary.
func (r *router) put(key Key, e Entry) *router {
	if r.names[key] = e; !r.running {
		return r.startBroker()
	}
	r.Change(r.header.ID, map[Key]*Entry{key: &e})
	r.net.settle()
	return r
}

func (r *router) drop(key Key) {
	delete(r.names, key)
	r.Change(r.header.ID, map[Key]*Entry{key: nil})
	r.net.settle()
}

func (r *router) startBroker() *router {
	r.running = true
	r.State(r.header, r.names)
	r.net.settle()
	return r
}

func (r *router) stopBroker() {
	r.running = false
	r.Release(r.header.ID)
	r.net.settle()
}

// dial connects two routers, and carries no message yet.
func (n *network) dial(from, to *router) *wire {
	relations := [2]Relation{Interior, Interior}
	if from.edge {
		relations = [2]Relation{Uplink, Edge}
	}
	var sponsor string
	if from.view != nil {
		sponsor = "u in g"
	}
	w := &wire{ends: [2]*router{from, to}, peers: [2]*Peer{from.AddPeer(to.Router, relations[0], ""), to.AddPeer(from.Router, relations[1], sponsor)}}
	if from.view != nil {
		w.peers[1].SetView(*from.view)
	}
	n.wires = append(n.wires, w)
	return w
}

func (n *network) connect(from, to *router) *wire {
	w := n.dial(from, to)
	n.settle()
	return w
}

func (n *network) cut(w *wire) {
	w.peers[0].Close()
	w.peers[1].Close()
	n.wires = slices.DeleteFunc(n.wires, func(x *wire) bool { return x == w })
}

// isolate cuts all connections of the router.
func (r *router) isolate() {
	for _, w := range slices.Clone(r.net.wires) {
		if slices.Contains(w.ends[:], r) {
			r.net.cut(w)
		}
	}
	r.net.settle()
}

// carry delivers the next message of one end, and reports whether there was one.
func (w *wire) carry(from int) bool {
	if _, awake := w.ends[from].awake[w.peers[from]]; !awake || w.held || !w.peers[from].Speaks() || !w.peers[from].HasNext() {
		return false
	}
	message := w.peers[from].Next()
	w.sent[from] += len(message)
	if to := w.ends[1-from]; to.view != nil {
		to.received = append(to.received, message...)
	}
	if err := w.peers[1-from].Receive(message); err != nil {
		w.ends[0].net.Fatal(err)
	}
	w.ends[1-from].update()
	return true
}

func (r *router) update() { r.confirmed = append(r.confirmed, r.Update().Confirmed...) }

// component returns the routers that r can reach, including r.
func (r *router) component() []*router {
	found := []*router{r}
	for i := 0; i < len(found); i++ {
		for _, w := range r.net.wires {
			if end := slices.Index(w.ends[:], found[i]); end >= 0 && !slices.Contains(found, w.ends[1-end]) {
				found = append(found, w.ends[1-end])
			}
		}
	}
	return found
}

// isToldOf reports whether r gets the records about the broker of another router that it can reach.
func (r *router) isToldOf(other *router) bool {
	return !r.edge || !other.edge || r == other || slices.ContainsFunc(r.net.wires, func(w *wire) bool {
		return w.ends[0] == r && w.peers[1].Watches(other.header.Host)
	})
}

// flood tells each router which hosts it can reach, and what they announce. It reports whether anything was new.
func (n *network) flood() (changed bool) {
	for _, r := range n.routers {
		component := r.component()
		for _, other := range n.routers {
			var a Announcement
			if other.running && slices.Contains(component, other) && r.isToldOf(other) {
				if a, _ = other.Announcement(other.header.ID); r.view != nil && r != other {
					a.Version = excerptVersion(a.Version)
				}
			}
			if host := other.header.Host; r.told[host] != a {
				r.SetAnnounced(r.told[host].Record(host), false)
				r.SetAnnounced(a.Record(host), true)
				r.SetReachable(host, a.ID != "")
				if other.edge {
					r.SetSite(host, true)
				}
				r.told[host], changed = a, true
			}
		}
		r.update()
	}
	return changed
}

// settle carries records and messages until there are none.
func (n *network) settle() {
	n.Helper()
	for round, busy := 0, true; busy; round++ {
		if round == 1000 {
			n.Fatal("the exchange does not end")
		}
		busy = n.flood()
		for _, w := range n.wires {
			for from := range w.peers {
				busy = w.carry(from) || busy
			}
		}
	}
}

// wait advances the clock by milliseconds, and stops whenever a directory is due.
func (n *network) wait(milliseconds int64) {
	for end := n.now + milliseconds; n.now < end; n.settle() {
		next := end
		for _, r := range n.routers {
			if due := r.Due(); due != 0 {
				next = min(next, due)
			}
		}
		n.now = max(next, n.now+1)
	}
}

// meaning returns the kind of a name and the routers to which senders and receivers are connected, as in "queue A / A B".
func (d *Directory) meaning(name string) string {
	q := d.Resolve(name)
	if covered, _ := d.Covers(name); covered != (q != nil) {
		return fmt.Sprintf("covered: %v, resolved: %v", covered, q)
	}
	switch {
	case q == nil:
		return "ordinary"
	case q.OtherKind() != nil:
		return "two kinds"
	}
	routers := func(sender bool) string {
		var ids []string
		for _, host := range q.Hosts(sender) {
			id, _ := host.Names()
			ids = append(ids, id)
		}
		if slices.Sort(ids); ids == nil {
			return "wait"
		}
		return strings.Join(ids, " ")
	}
	return fmt.Sprintf("%s %s / %s", map[bool]string{false: "queue", true: "topic"}[q.IsTopic()], routers(true), routers(false))
}

// expect checks the meaning of a name at routers.
func (n *network) expect(name, want string, routers ...*router) {
	n.Helper()
	for _, r := range routers {
		if got := r.meaning(name); got != want {
			n.Errorf("%q at %s: %s, want %s", name, r.Router, got, want)
		}
	}
}

func (r *router) mustForget(broker *router) {
	r.net.Helper()
	if err := r.Forget(broker.header.ID); err != nil {
		r.net.Fatal(err)
	}
	r.net.settle()
}

// subtests runs each case in a new network.
func subtests(t *testing.T, cases map[string]func(*network)) {
	t.Helper()
	for name, test := range cases {
		t.Run(name, func(t *testing.T) { test(newNetwork(t)) })
	}
}
