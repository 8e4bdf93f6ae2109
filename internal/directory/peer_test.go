package directory

import (
	"errors"
	"fmt"
	"testing"

	"qdrouter/internal/testkit/testsize"
)

// QUEUE 2.2, 2.4, 2.5
func TestMerge(t *testing.T) {
	x := named("x")
	subtests(t, map[string]func(*network){
		"an old cancellation does not erase a later list": func(n *network) {
			r := n.chain("A", "B", "C")
			r[0].put(x, queue).stopBroker()
			r[2].isolate()
			r[2].mustForget(r[0])
			r[0].startBroker().stopBroker()
			n.connect(r[2], r[1])
			n.expect("x", "queue wait / wait", r...)
		},
		"an uplink that lags does not replace a newer list": func(n *network) {
			r, e := n.chain("A", "B"), n.addSite("E")
			r[0].put(named("old"), queue)
			r[1].isolate()
			n.connect(e, r[0])
			r[0].put(x, topic)
			e.isolate()
			n.connect(e, r[1])
			n.expect("x", "topic wait / wait", e, r[1])
		},
		"a list of an offline broker is passed on": func(n *network) {
			r, far := n.chain("A", "B"), n.chain("C", "D")
			r[0].put(x, queue).isolate()
			n.connect(r[1], far[0])
			n.expect("x", "queue wait / wait", far...)
		},
		"a name changes its kind during a partition": func(n *network) {
			r := n.chain("A", "B", "C")
			r[0].put(x, queue)
			r[2].isolate()
			r[0].drop(x)
			r[0].put(x, topic).isolate()
			n.connect(r[2], r[1])
			n.expect("x", "topic wait / wait", r[1:]...)
		},
		"a router that lags does not bring back a deleted name": func(n *network) {
			r := n.chain("A", "B", "C")
			r[0].put(x, queue)
			r[2].isolate()
			r[0].drop(x)
			r[0].isolate()
			n.connect(r[2], r[1])
			n.expect("x", "ordinary", r...)
		},
		"a broker whose clock went back overrules its old list": func(n *network) {
			r := n.chain("A", "B")
			r[0].put(x, queue).isolate()
			n.now -= day
			r[0].names = map[Key]Entry{named("y"): queue}
			r[0].restart(nil)
			n.connect(r[0], r[1])
			n.wait(restateInterval)
			n.expect("x", "ordinary", r...)
			n.expect("y", "queue A / A", r...)
		},
		"an edge router does not carry lists between networks": func(n *network) {
			a, b, e := n.add("A").put(x, queue), n.add("B"), n.addSite("E")
			n.connect(e.put(named("own"), queue), a)
			e.isolate()
			n.connect(e, b)
			n.expect("x", "ordinary", b)
			n.expect("own", "queue E / E", b)
		},
		"changes that give another digest are replaced by the whole list": func(n *network) {
			r := n.chain("A", "B")
			r[0].put(x, queue)
			r[1].set(r[1].lists[r[0].header.ID], named("stray"), &queue)
			r[0].put(named("y"), queue)
			n.expect("stray", "ordinary", r...)
			n.expect("y", "queue A / A", r...)
		},
		"a peer that is behind the history gets the whole list": func(n *network) {
			r := n.chain("A", "B")
			r[0].put(x, queue).isolate()
			r[0].drop(x)
			for i := range 3 * minHistory {
				r[0].put(named("y"), Entry{Since: int64(i)})
			}
			n.connect(r[1], r[0])
			n.expect("x", "ordinary", r...)
			n.expect("y", "queue A / A", r...)
		},
		"routers without brokers say nothing": func(n *network) {
			if w := n.connect(n.add("A"), n.add("B")); w.sent != [2]int{} || w.ends[0].Save() != nil {
				n.Errorf("%v bytes were sent, and the state file is %q", w.sent, w.ends[0].Save())
			}
		},
	})
}

func (r *router) fill(count int) *router {
	for i := range count {
		r.names[named(fmt.Sprintf("department-%05d.invoices.incoming", i))] = queue
	}
	return r.startBroker()
}

// QUEUE 2.4: a list takes effect when it is complete.
func TestPartialTransferChangesNothing(t *testing.T) {
	n := newNetwork(t)
	a, b := n.add("A").put(named("old"), queue), n.add("B")
	n.cut(n.connect(b, a))
	delete(a.names, named("old"))
	a.fill(5000)
	w := n.dial(b, a)
	for w.sent[1] < 2*messageSize {
		if !w.carry(0) && !w.carry(1) {
			t.Fatal("the list is too short for this test")
		}
	}
	n.cut(w)
	if got := b.Brokers(); w.peers[0].Synchronized() || len(got) != 1 || got[0].Names != 1 || !b.Lists(named("old")) {
		t.Fatalf("after a part of the list, the brokers are %+v", got)
	}
	w = n.connect(b, a)
	if got := b.Brokers(); !w.peers[0].Synchronized() || !w.peers[0].Informed() || got[0].Names != 5000 {
		t.Errorf("after the whole list, the brokers are %+v", got)
	}
}

// QUEUE 2.4: a peer that reconnects gets only what differs.
func TestReconnectionTransfersLittle(t *testing.T) {
	testsize.Long(t)
	const names, limit = 50_000, 100_000
	n := newNetwork(t)
	a, hub, e := n.add("A").fill(names), n.add("H"), n.addSite("E")
	n.connect(a, hub)
	if w := n.connect(e, hub); w.sent[1] < 10*limit {
		t.Fatalf("the first connection has carried only %d bytes", w.sent[1])
	}
	for _, step := range []struct {
		name string
		do   func()
	}{
		{"no change", func() {}},
		{"one change", func() { a.put(named("new"), queue) }},
		{"a restart of the edge router", func() { e.restart(e.Save().Bytes()) }},
		{"a restart of the broker", func() { a.restart(nil); n.connect(a, hub) }},
	} {
		e.isolate()
		step.do()
		if w := n.connect(e, hub); w.sent[0]+w.sent[1] >= limit || e.Brokers()[0].Names != len(a.names) {
			t.Errorf("after %s: %v bytes, and the brokers %+v", step.name, w.sent, e.Brokers())
		}
	}
}

// QUEUE 2.10
func TestRestrictedEdgeSendsNoLists(t *testing.T) {
	n := newNetwork(t)
	hub, e := n.add("H").put(named("x"), queue), n.addSite("E").put(named("own"), queue)
	n.wires = append(n.wires, &wire{ends: [2]*router{e, hub}, peers: [2]*Peer{e.AddPeer("H", Uplink, ""), hub.AddPeer("E", Edge, "user")}})
	n.settle()
	n.expect("own", "ordinary", hub)
	hub.stopBroker()
	if err := e.Forget(hub.header.ID); !errors.Is(err, errRestricted) {
		t.Errorf("Forget returns %v", err)
	}
	if err := n.wires[0].peers[1].Receive(appendBegin(nil, e.lists[e.header.ID], true, false)); err == nil {
		t.Error("the list of a restricted edge router was admitted")
	}
	e.isolate()
	e.SetRelayed(false)
	if err := e.Forget(hub.header.ID); err != nil {
		t.Errorf("behind a Dispatch router, Forget returns %v", err)
	}
}

// No input makes a directory panic, changes the names of its own broker, or leaves it with a state that it cannot load again.
func FuzzReceive(f *testing.F) {
	n := newNetwork(f)
	a, b := n.add("A").put(named("x"), topic).put(Key{"jobs", true}, queue), n.add("B").put(named("own"), queue)
	w := n.dial(a, b)
	w.carry(1)
	a.Confirm("wave", a.header.ID)
	f.Add(w.peers[0].Next(), uint8(Interior), false)
	f.Add(appendProbe(appendSummaryEnd(nil, true, sum{}), "wave", Announcement{"id", 1}, a.header.Host), uint8(Edge), true)
	f.Add(appendItem(appendBegin(nil, b.lists[b.header.ID], false, false), itemCommit, nil), uint8(Uplink), false)
	f.Fuzz(func(t *testing.T, message []byte, relation uint8, restricted bool) {
		n := newNetwork(t)
		r := n.add("B").put(named("own"), queue)
		r.Start()
		p := r.AddPeer("A", Relation(relation%3), map[bool]string{true: "user"}[restricted])
		if p.Receive(message) != nil {
			p.Close()
		}
		n.wait(2 * sweepInterval)
		for p.HasNext() {
			p.Next()
		}
		r.Brokers()
		r.Conflicts()
		r.TopicHosts()
		r.AwaitsTopic(nil)
		if own := r.lists[r.header.ID]; own == nil || own.forgotten || len(own.entries) != 1 {
			t.Errorf("the broker's own list is %+v", own)
		}
		if err := n.add("C").Load(r.Save().Bytes()); err != nil {
			t.Error(err)
		}
	})
}

// Each end of a summary costs a pass over all lists.
func TestSummaryEndsOnce(t *testing.T) {
	p := newNetwork(t).add("H").AddPeer("E", Edge, "alice")
	if first, second := p.Receive(appendSummaryEnd(nil, false, sum{})), p.Receive(appendSummaryEnd(nil, false, sum{})); first != nil || second == nil {
		t.Errorf("the errors are %v and %v, want only the second", first, second)
	}
}

// QUEUE 2.2
func TestAuthorOvertakesAnyAcceptedVersion(t *testing.T) {
	for _, version := range []uint64{1 << 62, newNetwork(t).add("R").highestVersion(), 1<<63 - 2, 1<<63 - 1} {
		for receiver := range 2 {
			n := newNetwork(t)
			r := n.chain("A", "B")
			r[0].put(named("x"), queue)
			p := r[receiver].AddPeer("P", Interior, "")
			empty := &list{Header: r[0].header, stamp: stamp{version: version}}
			if err := p.Receive(appendItem(appendBegin(nil, empty, true, false), itemCommit, nil)); err != nil {
				t.Fatal(err)
			}
			n.wait(2 * restateInterval)
			r[0].put(named("y"), queue)
			n.expect("x", "queue A / A", r...)
			n.expect("y", "queue A / A", r...)
		}
	}
}
