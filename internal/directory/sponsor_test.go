package directory

import (
	"fmt"
	"strings"
	"testing"

	"qdrouter/internal/queuelink"
	"qdrouter/internal/testkit/testsize"
)

// sponsor has the router write the list of a restricted edge router's broker at oldHost.
func (r *router) sponsor(user string, names ...string) Announcement {
	from := Source{oldHost, user}
	r.Hear(from, record(queuelink.Online, ""), Present)
	for _, name := range names {
		r.Hear(from, record(queuelink.Live, name), Present)
	}
	r.net.settle()
	a, _ := r.Announcement(from.ID())
	return a
}

// QUEUE 2.10
func TestRival(t *testing.T) {
	for name, c := range map[string]struct {
		events func(h, o *router)
		rival  bool
	}{
		"no list":          {func(_, _ *router) {}, false},
		"its own list":     {func(h, _ *router) { h.sponsor("alice", "x") }, false},
		"an observed list": {func(h, _ *router) { h.hear(Present, queuelink.Live) }, false},
		"another user's":   {func(h, _ *router) { h.sponsor("bob", "x") }, true},
		"online":           {func(_, o *router) { o.put(named("x"), queue) }, true},
		"offline":          {func(_, o *router) { o.put(named("x"), queue).isolate() }, true},
		"after a restart":  {func(h, o *router) { o.put(named("x"), queue); h.restart(h.Save().Bytes()) }, true},
		"forgotten":        {func(h, o *router) { o.put(named("x"), queue).isolate(); h.mustForget(o) }, false},
		"a former leader": {func(_, o *router) {
			moved := o.put(named("x"), queue).header
			moved.Host = queuelink.NewHost("P", "broker")
			o.State(moved, o.names)
			o.net.settle()
		}, false},
	} {
		t.Run(name, func(t *testing.T) {
			r := newNetwork(t).chain("H", "O")
			c.events(r[0], r[1])
			if got := r[0].Rival("alice", "O"); (got != "") != c.rival {
				t.Errorf("the rival is %q", string(got))
			}
		})
	}
}

// QUEUE 2.10
func TestSponsoredListReplacesOnlyItsOwnObservedNames(t *testing.T) {
	for name, observed := range map[string][]string{"the edge router's own": {"x"}, "a Dispatch router's": {"x", "payroll"}} {
		t.Run(name, func(t *testing.T) {
			n := newNetwork(t)
			r, behindDispatch := n.chain("H", "B"), n.add("C")
			all := []*router{r[0], r[1], behindDispatch}
			for _, each := range all {
				for _, p := range []Presence{Present, Lost} {
					for _, name := range observed {
						each.Hear(Source{Host: oldHost}, record(queuelink.Live, name), p)
					}
					each.reach(p == Present)
				}
			}
			a := r[0].sponsor("alice", "x")
			for _, each := range all {
				each.SetAnnounced(a.Record(oldHost), true)
				each.reach(true)
			}
			r[1].hear(Present, queuelink.Live)
			behindDispatch.hear(Present, queuelink.Live)
			n.wait(2 * sweepInterval)
			n.expect("x", "queue O / O", all...)
			if got := len(r[1].Brokers()); got != len(observed) {
				t.Errorf("B knows %d brokers, want %d", got, len(observed))
			}
			if len(observed) == 1 {
				return
			}
			n.expect("payroll", "queue wait / wait", all...)
			if err := r[0].Forget(Source{Host: oldHost}.ID()); err != nil {
				t.Fatal(err)
			}
			n.settle()
			n.expect("payroll", "ordinary", r...)
			n.expect("x", "queue O / O", r...)
		})
	}
}

// QUEUE 2.10
func TestStatedListOutranksASponsoredOne(t *testing.T) {
	n := newNetwork(t)
	h, o := n.add("H"), n.add("O").put(named("payroll"), queue)
	n.wait(1000)
	h.SetAnnounced(h.sponsor("alice", "x").Record(oldHost), true)
	n.connect(o, h)
	n.expect("payroll", "queue O / O", h)
	n.expect("x", "queue wait / wait", h)
}

// QUEUE 2.10
func TestAllowanceOfASponsor(t *testing.T) {
	testsize.Long(t)
	const longName = 1 << 20
	for name, c := range map[string]struct {
		brokers, names, length int // for each router id
		forget                 bool
		want                   int // router ids
	}{
		"bytes":             {1, 1, longName, false, MaxSponsoredNameBytes/longName - 1},
		"names":             {1, MaxNamesOfSponsor / 5, 0, false, 5},
		"brokers":           {50, 1, 0, false, MaxBrokersOfSponsor / 50},
		"forgotten brokers": {50, 1, 0, true, MaxBrokersOfSponsor / 50},
	} {
		t.Run(name, func(t *testing.T) {
			r := newNetwork(t).add("H")
			connect := func(user string, number int) bool {
				id := fmt.Sprint("E", number)
				a := r.AllowanceOf(user, id)
				for broker := range c.brokers {
					from := Source{queuelink.NewHost(id, fmt.Sprint(broker)), user}
					for i := range c.names {
						rec := queuelink.Record{Kind: queuelink.Live, Host: from.Host, Name: fmt.Sprint(id, broker, i, strings.Repeat("x", c.length))}
						if !a.Take(rec) {
							return false
						}
						r.Hear(from, rec, Present)
					}
					r.update()
					if delete(r.sources, from); c.forget {
						r.forget(r.lists[from.ID()])
					}
				}
				return true
			}
			taken := 0
			for taken <= c.want && connect("alice", taken) {
				taken++
			}
			if taken != c.want {
				t.Errorf("the records of %d routers were taken, want %d", taken, c.want)
			}
			if !connect("alice", 0) || !connect("bob", taken) {
				t.Error("a known router, or that of another user, was refused")
			}
			r.net.now += forgottenLifetime
			if r.update(); c.forget && !connect("alice", taken) {
				t.Error("brokers still count after routers have dropped them")
			}
		})
	}
}

// QUEUE 2.10: records count even while no list has them.
func TestAllowanceCountsRecordsOfAForgottenBroker(t *testing.T) {
	const longName = 1 << 20
	r, from := newNetwork(t).add("H"), Source{oldHost, "alice"}
	r.Hear(from, record(queuelink.Live, "x"), Present)
	r.update()
	if err := r.Forget(from.ID()); err != nil {
		t.Fatal(err)
	}
	for i := range MaxSponsoredNameBytes / longName {
		rec := record(queuelink.Live, fmt.Sprint(i, strings.Repeat("x", longName)))
		if !r.AllowanceOf("alice", "O").Take(rec) {
			return
		}
		r.Hear(from, rec, Present)
		r.update()
	}
	t.Error("all records were taken")
}
