package catalog

import (
	"fmt"
	"iter"
	"slices"
	"sync"
	"testing"
	"time"

	"qdrouter/address"
	"qdrouter/amqp"
	"qdrouter/internal/directory"
	"qdrouter/internal/queuelink"
	"qdrouter/router/internal/gate"
	"qdrouter/router/internal/hosttest"
	"qdrouter/router/internal/incident"
)

// A hub is the host of an interior router that knows at most one other.
type hub struct {
	hosttest.Core
	*Catalog
	node                  *testNode
	brokered, unavailable bool
	advertised            map[queuelink.Record]bool
	changes               int
}

func newHub() *hub {
	h := &hub{advertised: map[queuelink.Record]bool{}}
	h.Catalog = New(h, Config{
		Home: address.Home{ID: "hub", Area: "0"}, Interior: true, Started: time.Unix(1_800_000_000, 0),
		IsService: func(string) bool { return false }, Lock: new(sync.RWMutex),
	})
	return h
}

func (h *hub) Node(id string) Node {
	if h.node == nil || h.node.id != id {
		return nil
	}
	return h.node
}

func (h *hub) Uplink() Conn                             { return nil }
func (h *hub) Configured(string) (bool, bool)           { return h.brokered, h.unavailable }
func (h *hub) CalledHosts() []queuelink.Host            { return nil }
func (h *hub) BoundNames() iter.Seq[string]             { return slices.Values([]string{}) }
func (h *hub) Destinations(string) Destinations         { return Destinations{} }
func (h *hub) UsesWaypoint(string) bool                 { return false }
func (h *hub) AllowsPrivateLinks(string) bool           { return true }
func (h *hub) WaypointUse(string) WaypointUse           { return WaypointUse{} }
func (h *hub) Advertise(rec queuelink.Record, has bool) { h.advertised[rec] = has }
func (h *hub) RecordsDue(Conn)                          {}
func (h *hub) ListsChanged()                            {}
func (h *hub) StandingChanged(string, directory.Key)    {}
func (h *hub) ReplicaWaitChanged()                      {}
func (h *hub) Changed(Change)                           { h.changes++ }

type testNode struct {
	id  string
	via Conn
}

func (n *testNode) ID() string           { return n.id }
func (n *testNode) Route() (Conn, int32) { return n.via, 1 }

type testConn struct {
	who      gate.Principal
	failures []string
}

func (c *testConn) Principal() gate.Principal     { return c.who }
func (c *testConn) ExchangesLists() bool          { return false }
func (c *testConn) NoteFailure(what, _, _ string) { c.failures = append(c.failures, what) }

const eastHost queuelink.Host = "east:b"

var eastOnline = queuelink.Record{Kind: queuelink.Online, Host: eastHost}

func eastQueue(name string) queuelink.Record {
	return queuelink.Record{Kind: queuelink.Live, Host: eastHost, Name: name}
}

// connectEdge connects the edge router east, whose broker has a queue. rights may be nil.
func (h *hub) connectEdge(rights *gate.Rights, queue string) *testConn {
	c := &testConn{who: gate.Principal{Rights: rights, Container: "east", Role: gate.Edge}}
	c.who.Trust = gate.TrustOf(c.who)
	h.NeighbourOpened(c)
	h.ApplyEdgeUpdate(amqp.List{amqp.List{eastQueue(queue).String(), eastOnline.String()}}, c)
	return c
}

// reach makes an interior router reachable that announces east's broker with a queue.
func (h *hub) reach(id string, via Conn, queue string) {
	if h.node == nil {
		h.node = &testNode{id: id}
	}
	h.node.via = via
	h.ReachabilityChanged(h.node)
	for _, rec := range []queuelink.Record{eastQueue(queue), eastOnline} {
		h.LearnAddress(address.MobileKey('0', rec.String()), h.node, true)
	}
}

// QUEUE 2.3, 2.10: an edge router announces a host, and so does an interior router, which is either its other uplink or has its id. The
// route depends on who is connected, and never on who came first. No loss makes the router forget the queue.
func TestRouteInEveryOrder(t *testing.T) {
	q := address.NewList([]string{"q"})
	for _, order := range hosttest.Sequences(5, "edge", "interior", "expire", "turn", "wait") {
		for name, s := range map[string]struct {
			interior string
			rights   *gate.Rights
		}{"uplink": {"west", nil}, "namesake": {"east", nil}, "restricted namesake": {"east", &gate.Rights{Sources: q, Targets: q}}} {
			h, next := newHub(), &testConn{}
			var edge *testConn
			var reachable, known bool
			for _, event := range append(order, "wait") {
				switch {
				case event == "edge" && edge == nil:
					edge = h.connectEdge(s.rights, "q")
				case event == "edge":
					h.NeighbourClosed(edge)
					h.EdgeClosed(edge)
					edge = nil
				case event == "interior" && !reachable:
					reachable = true
					h.reach(s.interior, next, "q")
				case event == "interior":
					reachable, h.node.via = false, nil
					h.ReachabilityChanged(h.node)
				case event == "expire" && h.node != nil && !reachable:
					lost := h.node
					h.node = nil
					h.NodeLost(lost)
				case event == "turn":
					h.Run(0)
				case event == "wait":
					h.Run(2 * staleGrace)
				}
				if known && h.Lookup("q") == nil {
					t.Fatalf("%s, %v: the queue is forgotten after %q", name, order, event)
				}
				known = h.Lookup("q") != nil
			}
			held := edge != nil && h.Node("east") != nil && (reachable || s.rights != nil)
			var want Conn
			if edge != nil && !held {
				want = edge
			} else if reachable {
				want = next
			}
			if got, _ := h.Route(eastHost, "q"); got != want || h.advertised[eastOnline] != (edge != nil && !held) {
				t.Fatalf("%s, %v: the route is %v, want %v; advertised: %v", name, order, got, want, h.advertised[eastOnline])
			}
			if want != nil && (!known || !slices.Equal(h.OnlineHosts(h.Lookup("q"), "q", true), []queuelink.Host{eastHost})) {
				t.Fatalf("%s, %v: the queue is %+v, want it online", name, order, h.Lookup("q"))
			}
			if held && !slices.Contains(edge.failures, incident.DuplicateRouter) {
				t.Fatalf("%s, %v: the duplicate id is not reported", name, order)
			}
		}
	}
}

// QUEUE 2.10.
func TestRestrictedEdgeHostsOnlyItsNames(t *testing.T) {
	own := address.NewList([]string{"own"})
	for name, want := range map[string]bool{"own": true, "other": false} {
		h := newHub()
		edge := h.connectEdge(&gate.Rights{Sources: own, Targets: own}, name)
		h.Run(time.Second)
		if via, _ := h.Route(eastHost, name); (via != nil) != want || (h.Lookup(name) != nil) != want || (len(edge.failures) == 0) != want {
			t.Errorf("%s: route %v, queue %v, failures %q; want it hosted: %v", name, via, h.Lookup(name), edge.failures, want)
		}
	}
}

func TestLookupWithEachConfiguration(t *testing.T) {
	for _, tt := range []struct {
		brokered, unavailable bool
		want                  []int // the holders of a local queue, a remote one and an unknown name; -1 = an ordinary address
	}{{false, false, []int{1, 1, -1}}, {true, false, []int{1, 1, 0}}, {false, true, []int{1, -1, -1}}, {true, true, []int{1, -1, 0}}} {
		h := newHub()
		h.brokered, h.unavailable = tt.brokered, tt.unavailable
		h.CountBrokered(1)
		h.Describe("b", directory.Header{ID: directory.BrokerID("hub:b", "")}, true)
		h.ListName("b", directory.Key{Name: "local"}, &directory.Entry{})
		h.reach("east", &testConn{}, "remote")
		h.Run(time.Second)
		for i, name := range []string{"local", "remote", "unknown"} {
			got := -1
			if q := h.Lookup(name); q != nil {
				got = len(q.Holders)
			}
			if got != tt.want[i] || (got >= 0 && !h.MayServe(name)) {
				t.Errorf("%+v: %s has %d holders, and MayServe is %v", tt, name, got, h.MayServe(name))
			}
		}
	}
}

// QUEUE 2.2: the list and the records of a local broker agree, in whatever order it is described and changed.
func TestOwnNamesInEveryOrder(t *testing.T) {
	key, rec := directory.Key{Name: "q"}, queuelink.Record{Kind: queuelink.Live, Host: "hub:b", Name: "q"}
	for _, order := range hosttest.Sequences(5, "describe", "list", "withdraw", "hold", "remove", "turn") {
		h := newHub()
		var described, wanted, listed, held bool
		for _, event := range order {
			switch event {
			case "describe":
				described = true
				h.Describe("b", directory.Header{ID: directory.BrokerID("hub:b", "")}, true)
			case "list":
				wanted = true
				h.ListName("b", key, &directory.Entry{})
			case "withdraw":
				wanted = false
				h.ListName("b", key, nil)
			case "hold":
				held = !held
				if held {
					h.HoldRemovals()
				} else {
					h.ReleaseRemovals()
				}
			case "remove":
				described, wanted, listed = false, false, false
				h.RemoveBroker("b")
			default:
				h.Run(0)
			}
			listed = wanted || (listed && held)
		}
		before := h.changes
		h.Run(0)
		if want := listed && described; (h.Lookup("q") != nil) != want || h.advertised[rec] != want || (h.AutoLinks() != 0) != listed {
			t.Fatalf("%v: queue %v, advertised %v, %d autolinks; want it known: %v", order, h.Lookup("q"), h.advertised[rec], h.AutoLinks(), want)
		}
		if h.changes > before+1 {
			t.Fatalf("%v: %d changes are reported, want one", order, h.changes-before)
		}
	}
}

// QUEUE 7.4
func TestSiteWithTooManySubscriptionsReportsAny(t *testing.T) {
	h := newHub()
	key := func(i int) string { return queuelink.SubscriptionKey("client", fmt.Sprint(i)) }
	reports := func(name string) bool {
		return h.advertised[queuelink.Record{Kind: queuelink.SiteSubscription, Host: "hub:b", Name: name}]
	}
	for i := range maxReportedSubscriptions + 1 {
		if reports(queuelink.AnySubscription) {
			t.Fatalf("the broker reports any subscription when it has %d", i)
		}
		h.CountSubscription("b", key(i), 1)
	}
	if !reports(key(0)) || reports(key(maxReportedSubscriptions)) || !reports(queuelink.AnySubscription) {
		t.Error("beyond the limit, the broker must keep its reports, and add only that of any subscription")
	}
	if h.CountSubscription("b", key(maxReportedSubscriptions), -1); reports(queuelink.AnySubscription) {
		t.Error("the broker still reports any subscription, although it has reported all that it has")
	}
}
