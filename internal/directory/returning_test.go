package directory

import (
	"testing"

	"qdrouter/internal/timing"
)

// QUEUE 2.7: A's broker has stopped, and its router is about to start it again. B has the replica.
func TestAwaitedReplica(t *testing.T) {
	key := named("x")
	replica := Entry{Role: Standby, Lineage: Lineage{Queue: 3, FromQueue: 7, From: "log"}}
	promoted := Entry{Lineage: Lineage{Queue: 3, Epoch: 1, FromQueue: 7, From: "log"}}
	var w *ReplicaWait
	begin := func(a *router) { w = a.AwaitReplicas(a.header.ID) }
	restart := func(a *router) {
		a.restart(a.Save().Bytes())
		begin(a)
	}
	// startsToo tells A that B's broker waits as well.
	startsToo := func(a, b *router, version uint64) {
		a.SetAnnounced(Announcement{b.header.ID, version}.Record(b.header.Host), true)
		a.SetStarting(b.header.Host, true)
		a.update()
	}
	for name, c := range map[string]struct {
		steps   func(n *network, a, b *router)
		want    string
		delayed bool // the wait ends after listDelay
	}{
		"restart": {steps: func(_ *network, a, _ *router) { restart(a) }, want: "B"},
		"second restart": {steps: func(_ *network, a, _ *router) {
			restart(a)
			restart(a)
		}, want: "B"},
		"no state file": {steps: func(_ *network, a, _ *router) {
			a.restart(nil)
			begin(a)
		}},
		"replica starts too": {delayed: true, steps: func(_ *network, a, b *router) {
			restart(a)
			startsToo(a, b, a.lists[b.header.ID].version)
		}},
		"replica starts too, and its list has not arrived": {steps: func(_ *network, a, b *router) {
			restart(a)
			startsToo(a, b, a.lists[b.header.ID].version+1)
		}, want: "B"},
		"replica announces a newer list after its old one": {steps: func(_ *network, a, b *router) {
			restart(a)
			startsToo(a, b, a.lists[b.header.ID].version)
			w.Awaited()
			startsToo(a, b, a.lists[b.header.ID].version+1)
		}, want: "B"},
		"contact is lost at once": {steps: func(n *network, a, b *router) {
			restart(a)
			n.connect(b, a)
			w.Awaited()
			b.isolate()
		}, want: "B"},
		"another leader is online": {steps: func(_ *network, a, _ *router) {
			restart(a)
			a.startBroker()
		}},
		"replica is online": {delayed: true, steps: func(n *network, a, b *router) {
			restart(a)
			n.connect(b, a)
		}},
		"replica was online": {steps: func(n *network, a, b *router) {
			restart(a)
			n.connect(b, a)
			b.isolate()
			begin(a)
		}},
		"replica is online before its list": {steps: func(n *network, a, b *router) {
			restart(a)
			b.put(key, promoted)
			n.dial(b, a).held = true
			n.settle()
		}, want: "B"},
		"replica's list does not arrive": {delayed: true, steps: func(n *network, a, b *router) {
			restart(a)
			b.put(key, promoted)
			n.dial(b, a).held = true
			n.settle()
			n.wait(completeAfter)
		}},
		"replica was forgotten": {steps: func(_ *network, a, b *router) {
			restart(a)
			a.mustForget(b)
		}},
		"promotion is known": {steps: func(_ *network, a, b *router) {
			b.put(key, promoted)
			restart(a)
		}},
		"replica of another queue": {steps: func(_ *network, a, b *router) {
			b.put(key, Entry{Role: Standby, Lineage: Lineage{Queue: 3, FromQueue: 7, From: "other log"}})
			restart(a)
		}},
		"a third site was promoted": {steps: func(n *network, a, _ *router) {
			n.connect(n.add("C").put(key, promoted), a)
			restart(a)
		}},
		"second replica is offline": {steps: func(n *network, a, b *router) {
			n.connect(n.add("C").put(key, replica), a)
			restart(a)
			n.connect(b, a)
		}, want: "C"},
		"election": {steps: func(n *network, a, b *router) {
			a.startBroker()
			b.isolate()
			n.wait(2 * timing.ReplicaPatience.Milliseconds())
			a.stopBroker()
			begin(a)
		}},
		"long loss of a quorum": {steps: func(n *network, a, b *router) {
			b.isolate()
			n.wait(timing.ReplicaPatience.Milliseconds())
			begin(a)
		}, want: "B"},
	} {
		t.Run(name, func(t *testing.T) {
			n := newNetwork(t)
			routers := n.chain("A", "B")
			a, b := routers[0], routers[1]
			a.header.Logs = []string{"log"}
			a.put(key, Entry{Lineage: Lineage{Queue: 7}})
			b.put(key, replica)
			a.stopBroker()
			c.steps(n, a, b)
			if first := w.Awaited(); (first != "") != (c.want != "" || c.delayed) {
				t.Errorf("at first it waits for %q", first)
			}
			n.wait(listDelay)
			if got, _ := w.Awaited().Names(); got != c.want {
				t.Errorf("it waits for %q, want %q", got, c.want)
			}
		})
	}
}
