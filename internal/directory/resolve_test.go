package directory

import (
	"testing"

	"qdrouter/internal/queuelink"
)

// A holding is one broker's entry for the name "x".
type holding struct {
	Entry
	Header
	router  string
	offline bool
}

func (h holding) addTo(d *Directory, key Key) {
	h.Host = queuelink.NewHost(h.router, "broker")
	h.ID = BrokerID(h.Host, h.Store)
	d.State(h.Header, map[Key]Entry{key: h.Entry})
	if a, _ := d.Announcement(h.ID); !h.offline {
		d.SetAnnounced(a.Record(h.Host), true)
		d.SetReachable(h.Host, true)
	}
	d.Update()
}

// QUEUE 2.6, 2.7, 7.1
func TestResolve(t *testing.T) {
	at := func(router string, e Entry) holding {
		return holding{Entry: e, Header: Header{Store: router}, router: router}
	}
	with := func(h holding, edit func(*holding)) holding { edit(&h); return h }
	off := func(h holding) holding { h.offline = true; return h }
	dispensable := func(h *holding) { h.Store, h.Dispensable = "", true }
	older, newer := Entry{Topic: true, Durable: true, Since: 1}, Entry{Topic: true, Durable: true, Since: 2}
	site := func(router string, l Lineage, follows ...string) holding {
		return with(at(router, Entry{Durable: true, Lineage: l}), func(h *holding) { h.Logs, h.Follows = []string{"log-" + router}, follows })
	}
	original, promoted := site("A", Lineage{Queue: 7}), site("B", Lineage{Queue: 3, Epoch: 1, FromQueue: 7, From: "log-A"})

	for name, c := range map[string]struct {
		holders  []holding
		template bool
		want     string
	}{
		"no broker":                      {want: "ordinary"},
		"offline queue":                  {holders: []holding{off(at("A", queue))}, want: "queue wait / wait"},
		"shards":                         {holders: []holding{at("A", queue), at("B", queue)}, want: "queue A B / A B"},
		"offline shard":                  {holders: []holding{off(at("A", queue)), at("B", queue)}, want: "queue B / B"},
		"draining shard":                 {holders: []holding{at("A", Entry{Role: Draining}), at("B", queue)}, want: "queue B / A B"},
		"only a standby":                 {holders: []holding{at("A", Entry{Role: Standby})}, want: "queue wait / wait"},
		"oldest topic is primary":        {holders: []holding{at("A", newer), at("B", older)}, want: "topic B / A B"},
		"durable topic is primary":       {holders: []holding{at("A", Entry{Topic: true, Since: 1}), at("B", newer)}, want: "topic B / A B"},
		"subscribed topic stays primary": {holders: []holding{at("A", Entry{Topic: true, Since: 2, Use: Subscribed}), at("B", older)}, want: "topic A / A B"},
		"rivals": {
			holders: []holding{at("A", Entry{Topic: true, Since: 2, Use: Subscribed}), with(at("B", older), func(h *holding) { h.Use = Subscribed })},
			want:    "topic wait / A B",
		},
		"restricted primary": {
			holders: []holding{off(with(at("A", older), func(h *holding) { h.Author, h.Dispensable = bySponsor, true })), at("B", newer)}, want: "topic wait / B",
		},
		"shadowed queue drains": {holders: []holding{at("A", Entry{OfTemplate: true}), at("B", queue)}, want: "queue B / A B"},
		"second promotion fences": {
			holders: []holding{
				original, with(promoted, func(h *holding) { h.Role = Standby }), site("C", Lineage{Queue: 5, Epoch: 2, FromQueue: 3, From: "log-B"}),
			},
			want: "queue C / C",
		},
		"offline primary":           {holders: []holding{off(at("A", older)), at("B", newer)}, want: "topic wait / B"},
		"dispensable primary":       {holders: []holding{off(with(at("A", older), dispensable)), at("B", newer)}, want: "topic B / B"},
		"dispensable and alone":     {holders: []holding{off(with(at("A", older), dispensable))}, want: "topic wait / wait"},
		"two kinds":                 {holders: []holding{at("A", queue), at("B", topic)}, want: "two kinds"},
		"two kinds, one offline":    {holders: []holding{at("A", queue), off(at("B", topic))}, want: "two kinds"},
		"standby of the other kind": {holders: []holding{at("A", Entry{Role: Standby}), at("B", topic)}, want: "topic B / B"},
		"new store at the host":     {holders: []holding{off(at("A", topic)), with(at("A", queue), func(h *holding) { h.Store = "new" })}, want: "queue A / A"},
		"store at a renamed router": {
			holders: []holding{off(at("A", older)), with(at("B", newer), func(h *holding) { h.Store = "A" })}, want: "topic B / B",
		},
		"promotion fences":           {holders: []holding{original, promoted}, want: "queue B / B"},
		"offline successor fences":   {holders: []holding{original, off(promoted)}, want: "queue wait / wait"},
		"shard is not compared":      {holders: []holding{original, promoted, site("C", Lineage{Queue: 7})}, want: "queue B C / B C"},
		"recreated is not compared":  {holders: []holding{site("A", Lineage{Queue: 8}), promoted}, want: "queue A B / A B"},
		"forced promotion overrules": {holders: []holding{site("A", Lineage{Queue: 7, Epoch: 2}), promoted}, want: "queue A / A"},
		"replica does not fence a restored backup": {
			holders: []holding{original, with(promoted, func(h *holding) { h.Role = Standby })}, want: "queue A / A",
		},
		"template of the followed site": {
			holders: []holding{site("B", Lineage{Queue: 1}), site("A", Lineage{Queue: 1}, "log-B")}, template: true, want: "queue B / B",
		},
		"template with the higher epoch": {
			holders: []holding{site("B", Lineage{Queue: 1}), site("A", Lineage{Queue: 1, Epoch: 1}, "log-B")}, template: true, want: "queue A / A",
		},
		"templates of unrelated sites": {
			holders: []holding{site("A", Lineage{Queue: 1}), site("B", Lineage{Queue: 1})}, template: true, want: "queue A B / A B",
		},
	} {
		t.Run(name, func(t *testing.T) {
			n := newNetwork(t)
			r := n.add("R")
			for _, h := range c.holders {
				h.addTo(r.Directory, Key{"x", c.template})
			}
			n.expect("x", c.want, r)
		})
	}
}

// QUEUE 7.5
func TestAwaitsTopic(t *testing.T) {
	at := func(router string, e Entry, offline bool) holding {
		return holding{Entry: e, Header: Header{Store: router}, router: router, offline: offline}
	}
	replica := Entry{Topic: true, Role: Standby, Lineage: Lineage{Queue: 2, From: "log", FromQueue: 1}}
	orphan := Entry{Topic: true, Role: Standby, Lineage: Lineage{Queue: 2, From: "log"}}
	for name, c := range map[string]struct {
		holders []holding
		want    bool
	}{
		"online topic":             {holders: []holding{at("A", topic, false)}},
		"offline topic":            {holders: []holding{at("A", topic, true)}, want: true},
		"offline queue":            {holders: []holding{at("A", queue, true)}},
		"topic and its replica":    {holders: []holding{at("A", topic, false), at("B", replica, false)}},
		"offline replica":          {holders: []holding{at("A", topic, false), at("B", replica, true)}},
		"only a replica":           {holders: []holding{at("B", replica, false)}, want: true},
		"only a queue's replica":   {holders: []holding{at("B", Entry{Role: Standby}, false)}},
		"replica without a source": {holders: []holding{at("B", orphan, false)}},
	} {
		t.Run(name, func(t *testing.T) {
			r := newNetwork(t).add("R")
			for _, h := range c.holders {
				r.AwaitsTopic(nil) // an earlier result must not stay
				h.addTo(r.Directory, Key{Name: "x"})
			}
			if got := r.AwaitsTopic(nil); got != c.want {
				t.Errorf("got %v, want %v", got, c.want)
			}
		})
	}
}

// QUEUE 2.6
func TestNameTakesPrecedenceOverTheLongestTemplate(t *testing.T) {
	n := newNetwork(t)
	r := n.chain("A", "B", "C")
	r[0].put(Key{"jobs", true}, queue)
	r[1].put(Key{"jobs.eu", true}, topic)
	r[2].put(named("jobs.eu.urgent"), queue)
	for name, want := range map[string]string{
		"jobs.us": "queue A / A", "jobs.eu.north": "topic B / B", "jobs.eu.urgent": "queue C / C", "jobsite": "ordinary",
	} {
		n.expect(name, want, r...)
	}
	r[1].drop(Key{"jobs.eu", true})
	n.expect("jobs.eu.north", "queue A / A", r...)
}

// QUEUE 2.6
func TestConflicts(t *testing.T) {
	for name, c := range map[string]struct {
		second           Entry
		conflict, ofKind bool
	}{"durable shard": {queue, false, false}, "shard in memory": {Entry{}, true, false}, "topic": {topic, true, true}} {
		t.Run(name, func(t *testing.T) {
			r := newNetwork(t).chain("A", "B")
			r[0].put(named("x"), queue)
			if got := r[1].ConflictWith(r[1].header.Host, named("x"), c.second); (got != nil) != c.conflict || (got != nil && got.OfKind != c.ofKind) {
				t.Errorf("ConflictWith returns %+v", got)
			}
			r[1].put(named("x"), c.second)
			if got := r[0].Conflicts(); (len(got) == 1) != c.conflict || (c.conflict && got[0].OfKind != c.ofKind) {
				t.Errorf("Conflicts returns %+v", got)
			}
		})
	}
}

// QUEUE 2.7
func TestFenceOutlivesTheSuccessor(t *testing.T) {
	for _, key := range []Key{named("x.y"), {"x.y", true}} {
		for name, c := range map[string]struct {
			remove func(a, b *router)
			want   string
		}{
			"deleted":   {func(_, b *router) { b.drop(key) }, "queue wait / wait"},
			"recreated": {func(_, b *router) { b.drop(key); b.put(key, queue) }, "queue B / B"},
			"forgotten": {func(a, b *router) { b.stopBroker(); a.mustForget(b) }, "queue wait / wait"},
			"restarted": {func(_, b *router) { b.drop(key); b.startBroker() }, "queue wait / wait"},
		} {
			t.Run(name, func(t *testing.T) {
				n := newNetwork(t)
				r := n.chain("A", "B", "C")
				a, b := r[0], r[1]
				a.header.Logs = []string{"log"}
				a.put(key, Entry{Lineage: Lineage{Queue: 7}})
				b.put(key, Entry{Lineage: Lineage{Queue: 3, Epoch: 1, FromQueue: 7, From: "log"}})
				c.remove(a, b)
				n.wait(10 * sweepInterval)
				n.expect("x.y", c.want, r...)
				if s := a.StandingOf(a.header.ID, key); !s.Replaced {
					t.Errorf("the standing of the replaced queue is %+v", s)
				}
				a.put(key, Entry{Lineage: Lineage{Queue: 7, Epoch: 2}})
				if s := a.StandingOf(a.header.ID, key); s.Replaced {
					t.Errorf("the standing after a forced promotion is %+v", s)
				}
			})
		}
	}
}

// QUEUE 2.6, 2.7: the entry that only keeps a fence does not hide a shorter template.
func TestDeletedTemplateHidesNoOther(t *testing.T) {
	n := newNetwork(t)
	r := n.chain("A", "B", "C")
	key := Key{"jobs.eu", true}
	r[0].header.Logs = []string{"log"}
	r[0].put(key, Entry{Lineage: Lineage{Queue: 7}})
	r[1].put(key, Entry{Lineage: Lineage{Queue: 3, Epoch: 1, FromQueue: 7, From: "log"}})
	r[2].put(Key{"jobs", true}, queue)
	r[1].drop(key)
	r[0].drop(key)
	n.expect("jobs.eu.north", "queue C / C", r...)
}

// QUEUE 2.6: a cluster that was built again does not wait for its former self, whichever member leads it.
func TestRebuiltClusterStandsInForTheOldOne(t *testing.T) {
	r := newNetwork(t).add("R")
	expect := func(name, want string) {
		t.Helper()
		if r.Update(); r.meaning(name) != want {
			t.Errorf("%q: %s, want %s", name, r.meaning(name), want)
		}
	}
	former, leader := queuelink.NewHost("A", "broker"), queuelink.NewHost("B", "broker")
	r.State(Header{ID: ClusterID("old"), Host: former, Store: "old"}, map[Key]Entry{named("x"): {Topic: true, Since: 1}, named("y"): queue})
	r.State(Header{ID: ClusterID("new"), Host: leader, Store: "new"}, map[Key]Entry{named("x"): {Topic: true, Since: 2}})
	a, _ := r.Announcement(ClusterID("new"))
	r.SetAnnounced(a.Record(leader), true)
	r.SetReachable(leader, true)
	expect("x", "topic wait / B")
	r.SetAnnounced(Announcement{ID: a.ID}.Record(former), true)
	expect("x", "topic B / B")
	expect("y", "queue wait / wait")
}
