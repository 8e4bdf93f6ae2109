package directory

import (
	"errors"
	"testing"
)

// QUEUE 2.5
func TestForget(t *testing.T) {
	x := named("x")
	subtests(t, map[string]func(*network){
		"is refused for an online or unknown broker": func(n *network) {
			r := n.chain("A", "B")
			id := r[0].put(x, queue).header.ID
			if own, other, unknown := r[0].Forget(id), r[1].Forget(id), r[1].Forget("other"); !errors.Is(own, errOnline) || !errors.Is(other, errOnline) ||
				!errors.Is(unknown, ErrUnknown) {
				n.Errorf("the errors are %v, %v and %v", own, other, unknown)
			}
		},
		"reaches a router that was away, and ends when the broker restarts": func(n *network) {
			r := n.chain("A", "B", "C")
			r[0].put(x, queue).isolate()
			r[2].isolate()
			r[1].mustForget(r[0])
			r[1].restart(r[1].Save().Bytes())
			n.connect(r[2], r[1])
			n.expect("x", "ordinary", r[1:]...)
			r[0].restart(nil)
			n.connect(r[0], r[1])
			n.wait(restateInterval)
			n.expect("x", "queue A / A", r...)
		},
		"behind a partition is undone when that ends": func(n *network) {
			r := n.chain("A", "B", "C")
			r[0].put(x, queue)
			r[2].isolate()
			r[2].mustForget(r[0])
			n.connect(r[2], r[1])
			n.expect("x", "queue A / A", r...)
			r[0].isolate()
			n.expect("x", "queue wait / wait", r[1:]...)
		},
		"leaves no trace after 30 days": func(n *network) {
			r := n.chain("A", "B")
			r[0].put(x, queue).stopBroker()
			r[1].mustForget(r[0])
			n.now += forgottenLifetime
			n.wait(sweepInterval)
			if !r[0].IsEmpty() || !r[1].IsEmpty() {
				n.Error("a directory still has the list")
			}
		},
		"a removed broker": func(n *network) {
			r := n.chain("A", "B")
			r[0].put(x, queue).running = false
			r[0].Withdraw(r[0].header.ID)
			n.settle()
			n.expect("x", "ordinary", r...)
		},
		"an in-memory broker that its router no longer has": func(n *network) {
			r := n.chain("A", "B")
			r[0].inMemory().put(x, Entry{}).running = false
			r[0].restart(nil)
			n.connect(r[0], r[1])
			n.expect("x", "ordinary", r...)
		},
	})
}

// QUEUE 2.5
func TestExpiry(t *testing.T) {
	for name, c := range map[string]struct {
		inMemory, inUse bool
		offline         int64
		want            string
	}{
		"durable":                {false, false, 400 * day, "queue wait / wait"},
		"in memory":              {true, false, day, "ordinary"},
		"in memory, for hours":   {true, false, day - 3*sweepInterval, "queue wait / wait"},
		"in memory with clients": {true, true, 2 * day, "queue wait / wait"},
	} {
		t.Run(name, func(t *testing.T) {
			n := newNetwork(t)
			r := n.chain("A", "B", "C")
			if c.inMemory {
				r[0].inMemory()
			}
			if r[2].inUse = map[Key]bool{named("x"): true}; c.inUse {
				r[1].inUse = r[2].inUse
			}
			r[0].put(named("x"), Entry{}).isolate()
			n.now += c.offline
			n.wait(sweepInterval)
			n.expect("x", c.want, r[1])
			n.expect("x", "queue wait / wait", r[2]) // Expiry is not passed on.
			n.connect(r[0], r[1])
			n.expect("x", "queue A / A", r...)
		})
	}
}

// QUEUE 2.5: the list of a host's old store ends only once the new store has all its names.
func TestNewStoreSucceedsTheOldOne(t *testing.T) {
	n := newNetwork(t)
	r := n.chain("A", "B")
	a := r[0].put(named("x"), queue).put(named("y"), queue)
	a.stopBroker()
	a.header.ID, a.header.Store, a.names = BrokerID(a.header.Host, "new"), "new", map[Key]Entry{}
	a.put(named("x"), queue)
	n.wait(5 * sweepInterval)
	n.expect("x", "queue A / A", r...)
	n.expect("y", "queue wait / wait", r...)
	a.put(named("y"), queue)
	n.wait(sweepInterval)
	if got := r[1].Brokers(); len(got) != 1 || !got[0].Online {
		t.Errorf("the brokers are %+v, want only the new one", got)
	}
}
