package directory

import (
	"fmt"
	"strings"
	"testing"

	"qdrouter/internal/queuelink"
)

var oldHost = queuelink.NewHost("O", "broker")

func record(kind queuelink.Kind, name string) queuelink.Record {
	return queuelink.Record{Kind: kind, Host: oldHost, Name: name}
}

// hear reports what has happened to records of oldHost about the name "x".
func (r *router) hear(p Presence, kinds ...queuelink.Kind) {
	for _, kind := range kinds {
		r.Hear(Source{Host: oldHost}, record(kind, "x"), p)
	}
	r.net.settle()
}

func (r *router) reach(reachable bool) {
	r.SetReachable(oldHost, reachable)
	r.net.settle()
}

// QUEUE 2.9
func TestObservedList(t *testing.T) {
	both := []queuelink.Kind{queuelink.Live, queuelink.Topic}
	lose := func(r *router) { r.reach(false); r.hear(Lost, both...) }
	for name, c := range map[string]struct {
		events func(*router)
		want   string
	}{
		"online":                {func(*router) {}, "topic O / O"},
		"withdrawn":             {func(r *router) { r.hear(Withdrawn, both...) }, "ordinary"},
		"removed while online":  {func(r *router) { r.hear(Removed, both...) }, "ordinary"},
		"removed while offline": {func(r *router) { r.reach(false); r.hear(Removed, both...) }, "topic wait / wait"},
		"lost for two days":     {func(r *router) { lose(r); r.net.now += 2 * day; r.net.wait(sweepInterval) }, "topic wait / wait"},
		"draining":              {func(r *router) { r.hear(Present, queuelink.Draining); r.hear(Withdrawn, queuelink.Live) }, "topic wait / O"},
		"back for under 5 s":    {func(r *router) { lose(r); r.reach(true); r.net.wait(completeAfter - 1) }, "topic O / O"},
		"back without the name": {func(r *router) { lose(r); r.reach(true); r.net.wait(completeAfter) }, "ordinary"},
		"back in another order": {func(r *router) { lose(r); r.reach(true); r.hear(Present, queuelink.Live) }, "topic O / O"},
		"back as a queue": {func(r *router) {
			lose(r)
			r.reach(true)
			r.hear(Present, queuelink.Live)
			r.net.wait(completeAfter)
		}, "queue O / O"},
		"second outage": {func(r *router) {
			lose(r)
			r.reach(true)
			r.net.wait(completeAfter - 1)
			r.reach(false)
			r.net.wait(2 * completeAfter)
		}, "topic wait / wait"},
		"restart of the observer": {func(r *router) { r.restart(r.Save().Bytes()) }, "topic wait / wait"},
		"deleted during a restart of the observer": {func(r *router) {
			r.restart(r.Save().Bytes())
			r.reach(true)
			r.net.wait(2 * completeAfter)
		}, "ordinary"},
	} {
		t.Run(name, func(t *testing.T) {
			n := newNetwork(t)
			r := n.add("R")
			r.reach(true)
			r.hear(Present, both...)
			n.wait(completeAfter)
			c.events(r)
			n.expect("x", c.want, r)
		})
	}
}

// QUEUE 2.9
func TestObservedListReachesEdgesAndNewcomers(t *testing.T) {
	n := newNetwork(t)
	r, e, late := n.add("R"), n.addSite("E"), n.add("L")
	e.SetRelayed(true)
	n.connect(e, r)
	r.reach(true)
	r.hear(Present, queuelink.Live)
	r.reach(false)
	r.hear(Lost, queuelink.Live)
	n.connect(late, r)
	n.expect("x", "queue wait / wait", e, late)
	if err := late.Forget(Source{Host: oldHost}.ID()); err != nil {
		t.Fatal(err)
	}
	n.settle()
	n.expect("x", "ordinary", r, e, late)
}

// QUEUE 2.10
func TestSponsoredListBelongsToOneUser(t *testing.T) {
	n := newNetwork(t)
	r := n.chain("H", "B")
	state := func(user string, p Presence) {
		r[0].Hear(Source{oldHost, user}, record(queuelink.Online, ""), Present)
		r[0].Hear(Source{oldHost, user}, record(queuelink.Live, "x"), p)
		n.wait(2 * completeAfter)
	}
	state("alice", Present)
	state("bob", Withdrawn)
	n.expect("x", "queue wait / wait", r...)
	state("alice", Withdrawn)
	n.expect("x", "ordinary", r...)
}

// QUEUE 2.10
func TestAllowance(t *testing.T) {
	const longName = 1 << 20
	for name, c := range map[string]struct {
		record func(i int) queuelink.Record
		want   int
	}{
		"names": {func(i int) queuelink.Record { return record(queuelink.Live, fmt.Sprint(i)) }, MaxSponsoredNames},
		"bytes": {func(i int) queuelink.Record {
			return record(queuelink.Live, fmt.Sprint(i, strings.Repeat("x", longName)))
		}, MaxSponsoredNameBytes/longName - 1},
		"brokers": {func(i int) queuelink.Record {
			return queuelink.Record{Kind: queuelink.Online, Host: queuelink.NewHost("O", fmt.Sprint(i))}
		}, MaxSponsoredBrokers},
	} {
		t.Run(name, func(t *testing.T) {
			r, taken := newNetwork(t).add("H"), 0
			for a := r.AllowanceOf("alice", "O"); taken <= c.want && a.Take(c.record(taken)); taken++ {
				r.Hear(Source{c.record(taken).Host, "alice"}, c.record(taken), Present)
			}
			r.update()
			if taken != c.want {
				t.Errorf("%d records were taken, want %d", taken, c.want)
			}
			if a := r.AllowanceOf("alice", "O"); a.Take(c.record(taken)) || !a.Take(c.record(0)) {
				t.Error("a new connection must be able to repeat a record, and not to add one")
			}
			if !r.AllowanceOf("bob", "O").Take(c.record(taken)) {
				t.Error("another user has no allowance")
			}
		})
	}
}

// QUEUE 2.9: a follower that is cut off from its leader's router knows a new name, however long its own list has been empty.
func TestFollowerNameAfterItsEmptyListHasExpired(t *testing.T) {
	n := newNetwork(t)
	r := n.add("R")
	r.State(Header{ID: ClusterID("c"), Host: queuelink.NewHost("L", "broker"), Store: "c"}, nil)
	r.SetAnnounced(Announcement{ID: ClusterID("c")}.Record(oldHost), true)
	for _, p := range []Presence{Present, Withdrawn, Present} {
		n.now += 2 * sweepInterval
		r.Update()
		r.Hear(Source{Host: oldHost}, record(queuelink.Live, "x"), p)
		r.Update()
		if got, want := r.meaning("x"), map[Presence]string{Present: "queue wait / wait", Withdrawn: "ordinary"}[p]; got != want {
			t.Fatalf("%s, want %s", got, want)
		}
	}
}

// QUEUE 2.5: the records of a former leader that is still running do not bring its cluster's names back.
func TestForgottenClusterWithARunningMember(t *testing.T) {
	n := newNetwork(t)
	r, id := n.add("R"), ClusterID("c")
	r.State(Header{ID: id, Host: oldHost, Store: "c"}, map[Key]Entry{named("x"): queue})
	r.Release(id)
	r.SetAnnounced(Announcement{ID: id}.Record(oldHost), true)
	r.hear(Present, queuelink.Live)
	if err := r.Forget(id); err != nil {
		t.Fatal(err)
	}
	n.wait(2 * completeAfter)
	n.expect("x", "ordinary", r)
}
