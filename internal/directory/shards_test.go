package directory

import (
	"fmt"
	"slices"
	"testing"

	"qdrouter/internal/queuelink"
)

func shardsOf(holdings ...holding) []Shard {
	d := New(Config{Router: "X", Now: func() int64 { return 1 }})
	for _, h := range holdings {
		h.addTo(d, named("x"))
	}
	return d.Shards(d.Resolve("x"))
}

// QUEUE 3.10
func TestShards(t *testing.T) {
	at := func(router string, role Role, l Lineage) holding {
		return holding{Entry: Entry{Role: role, Durable: true, Lineage: l}, Header: Header{Store: router, Logs: []string{"log-" + router}}, router: router}
	}
	a, b := at("A", Live, Lineage{}), at("B", Live, Lineage{})
	offline, newStore := a, a
	offline.offline, newStore.Store = true, "new"
	source, replica := Lineage{Queue: 7}, Lineage{Queue: 3, FromQueue: 7, From: "log-A"}
	promoted := replica
	promoted.Epoch = 1

	usual := shardsOf(a, b)
	for name, c := range map[string]struct {
		holders []holding
		want    string // the router that takes the groups of A; "" = they wait; "-" = the queue is not sharded
	}{
		"one broker":          {[]holding{a}, "-"},
		"a replica":           {[]holding{at("A", Live, source), at("C", Standby, replica)}, "-"},
		"a draining broker":   {[]holding{at("A", Draining, Lineage{}), b}, "-"},
		"two brokers":         {[]holding{b, a}, "A"},
		"offline":             {[]holding{offline, b}, ""},
		"new store":           {[]holding{offline, newStore, b}, "A"},
		"before a switchover": {[]holding{at("A", Live, source), at("C", Standby, replica), b}, "A"},
		"during a switchover": {[]holding{at("A", Standby, source), at("C", Standby, replica), b}, ""},
		"after a switchover":  {[]holding{at("A", Standby, source), at("C", Live, promoted), b}, "C"},
		"after a promotion":   {[]holding{at("A", Live, source), at("C", Live, promoted), b}, "C"},
	} {
		var want []Shard
		if c.want != "-" {
			want = slices.Clone(usual)
			s := &want[slices.IndexFunc(want, func(s Shard) bool { return s.Host == queuelink.NewHost("A", "broker") })]
			if s.Host = ""; c.want != "" {
				s.Host = queuelink.NewHost(c.want, "broker")
			}
		}
		if got := shardsOf(c.holders...); !slices.Equal(got, want) {
			t.Errorf("%s: the shards are %v, want %v", name, got, want)
		}
	}
}

// QUEUE 3.10: routers of different releases must choose alike.
func TestAssignmentOfGroupsNeverChanges(t *testing.T) {
	shards := shardsOf(holding{Entry: queue, router: "A"}, holding{Entry: queue, router: "B"}, holding{Entry: queue, router: "C"})
	var got string
	for i := range 24 {
		router, _ := shards[ShardOf(shards, queuelink.HashGroup(fmt.Append(nil, "group", i)))].Host.Names()
		got += router
	}
	if want := "BBABACCBCCBAABCCBBCCBCAC"; got != want {
		t.Errorf("the groups are at %s, want %s", got, want)
	}
}

// QUEUE 3.10
func TestNewShardTakesOnlyItsShareOfTheGroups(t *testing.T) {
	const groups = 12_000
	var holders []holding
	for _, router := range []string{"A", "B", "C", "D"} {
		holders = append(holders, holding{Entry: queue, router: router})
	}
	before, after, counts := shardsOf(holders[:3]...), shardsOf(holders...), map[queuelink.Host]int{}
	for i := range groups {
		group := queuelink.HashGroup(fmt.Append(nil, "customer-", i))
		from, to := before[ShardOf(before, group)].Host, after[ShardOf(after, group)].Host
		if counts[to]++; to != from && to != queuelink.NewHost("D", "broker") {
			t.Fatalf("group %d has moved from %v to %v", i, from, to)
		}
	}
	for _, s := range after {
		if n := counts[s.Host]; n < groups/4*9/10 || n > groups/4*11/10 {
			t.Errorf("%v has %d of %d groups, want about a quarter", s.Host, n, groups)
		}
	}
}

// QUEUE 2.7, 3.10: a broker's records may arrive before its list.
func TestObservedShardDoesNotHideAnOfflineOne(t *testing.T) {
	d := New(Config{Router: "X", Now: func() int64 { return 1 }})
	offline := holding{Entry: queue, Header: Header{Store: "A"}, router: "A", offline: true}
	offline.addTo(d, named("x"))
	d.SetAnnounced(Announcement{BrokerID(oldHost, "O"), 5}.Record(oldHost), true)
	d.SetReachable(oldHost, true)
	d.Hear(Source{Host: oldHost}, record(queuelink.Live, "x"), Present)
	d.Update()
	got, want := d.Shards(d.Resolve("x")), shardsOf(offline, holding{Entry: queue, Header: Header{Store: "O"}, router: "O"})
	if len(want) != 2 || !slices.Equal(got, want) {
		t.Errorf("the shards are %v, want %v", got, want)
	}
}
