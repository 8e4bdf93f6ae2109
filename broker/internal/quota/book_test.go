package quota

import (
	"fmt"
	"maps"
	"math"
	"slices"
	"strings"
	"testing"

	"qdrouter/internal/queuelink"
)

var alice, bob, carol = queuelink.InTenant("alice", "acme/"), queuelink.InTenant("bob", "acme/"), queuelink.InTenant("carol", "other/")

func TestSumsFollowAccountsInAnyOrder(t *testing.T) {
	const events, length = 8, 5
	for order := range 1 << (3 * length) {
		var b, recount Book
		var a Account
		var share Share
		q := b.OpenQueue(bob)
		for i := range length {
			switch order >> (3 * i) % events {
			case 0:
				b.Charge(&a, 5)
			case 1:
				b.Close(&a)
			case 2:
				b.AssignUser(&a, alice)
			case 3:
				b.AssignUser(&a, carol)
			case 4:
				b.ResizeQueue(&q, 7, 11)
			case 5:
				b.ResizeQueue(&q, 3, 0)
			case 6:
				b.CloseQueue(&q)
				q = b.OpenQueue(alice)
			case 7:
				b.ResizeShare(&share, int64(i))
			}
		}
		recount.Add(a.User(), Usage{Memory: a.Charged()})
		recount.Add(q.User(), q.Usage())
		if err := b.Verify(&recount, []Share{share}); err != nil {
			t.Fatalf("events %05o, from the right: %v", order, err)
		}
		b.Close(&a)
		b.CloseQueue(&q)
		if left := maps.Collect(b.All()); len(left) > 0 || b.Total() != (Usage{}) {
			t.Fatalf("events %05o, from the right: %v and %+v are left", order, left, b.Total())
		}
	}
}

// Whatever three users have, the limits apply in the order of the package comment.
func TestLimitsAreGraded(t *testing.T) {
	const limit = 3200
	sizes := []int64{1, 90, 400, 790, 1270, 1590, 2390, 2790}
	for _, l := range []Limits{{}, {UserMemory: math.MaxInt64}, {UserMemory: 800}, {TenantMemory: 800}, {UserDisk: 800}, {TenantDisk: 800}} {
		l.Memory = limit
		for i := range 1 << 12 {
			own, sibling, stranger, n := sizes[i&7], sizes[i>>3&7], sizes[i>>6&7]-1, sizes[i>>9]
			var b Book
			b.SetLimits(l)
			q := b.OpenQueue(alice)
			b.ResizeQueue(&q, own, own)
			b.Add(bob, Usage{Memory: sibling, Disk: sibling})
			b.Add(carol, Usage{Memory: stranger})
			m := Usage{Memory: n, Disk: n}
			admits := func(h Headroom) bool { return b.CheckMemory(h, q.Memory(), n) == nil }
			_, noDisk := b.CheckDisk(alice, n)
			for name, chain := range map[string][]bool{ // each implies the next
				"memory":       {b.HasSpareMemory(q.Memory(), n), admits(NoHeadroom), admits(QueueHeadroom), admits(ClientHeadroom), b.Total().Memory+n <= limit},
				"disk":         {b.HasSpareDisk(alice, n), noDisk == nil, b.FitsCommit(alice, n, false), b.CheckDeadLetter(&q, m) == nil, b.FitsCommit(alice, n, true)},
				"subscription": {!b.IsShort(&q, m, true), !b.IsShort(&q, m, false), b.Fits(&q, m), b.FitsDeadLetter(&q, m)},
				"move":         {admits(QueueHeadroom) && noDisk == nil, b.Fits(&q, m), b.FitsUser(&q, m)},
			} {
				if first := slices.Index(chain, true); first >= 0 && slices.Contains(chain[first:], false) {
					t.Fatalf("%+v with %d, %d and %d bytes, and %d more: the checks for %s give %v", l, own, sibling, stranger, n, name, chain)
				}
			}
		}
	}
}

func TestRefusalOfAQueueNamesItsLimit(t *testing.T) {
	for _, c := range []struct {
		limits      Limits
		template    Template
		otherTenant bool
		want        int
		setting     string
	}{
		{Limits{UserQueues: 3}, Template{}, false, 3, "(maxQueuesPerUser)"},
		{Limits{TenantQueues: 3}, Template{}, false, 3, "(maxQueuesPerTenant)"},
		{Limits{Queues: 16}, Template{}, false, 14, "(maxQueuesPerTenant)"},
		{Limits{Queues: 16}, Template{}, true, 8, "(maxQueuesPerTenant)"},
		{Limits{Queues: 16, TenantQueues: 99}, Template{}, true, 15, "(maxQueues)"},
		{Limits{}, Template{MaxQueues: 16}, true, 16, "queueTemplate"},
		{Limits{}, Template{MaxQueues: 16, Topics: true}, true, 16, "topicTemplate"},
		{Limits{}, Template{MaxQueues: 16, CatchAll: true}, true, 8, "a share of the template's limit"},
		{Limits{UserMemory: 100}, Template{}, false, 0, "maxMemoryPerUser"},
	} {
		var b Book
		c.limits.Memory = 1 << 20
		b.SetLimits(c.limits)
		if c.otherTenant {
			b.OpenQueue(carol)
		}
		got := 0
		for ; got < 100 && b.CheckQueue("q", alice, c.template) == nil; got++ {
			b.OpenQueue(alice)
			b.CountInTemplate(c.template.Prefix, alice, 1)
		}
		if e := b.CheckQueue("q", alice, c.template); got != c.want || !strings.Contains(e.Description, c.setting) {
			t.Errorf("%+v: got %d queues and %v", c, got, e)
		}
	}
}

func TestMessageWaitsOnlyIfSpaceCanBecomeFree(t *testing.T) {
	small, stored := Usage{Memory: 10}, Usage{Memory: 10, Disk: 200}
	for _, c := range []struct {
		full    string // the user who has 2000 bytes of memory and of disk
		publish Publish
		want    bool
	}{
		{alice, Publish{alice, small, 1000, true}, true}, {alice, Publish{alice, small, 1001, true}, false},
		{alice, Publish{bob, small, 200, false}, true}, {alice, Publish{bob, small, 201, false}, false},
		{alice, Publish{alice, small, 10, false}, false},
		{bob, Publish{carol, small, 10, false}, true}, {bob, Publish{bob, small, 10, false}, false},
		{alice, Publish{alice, stored, 10, false}, true}, {alice, Publish{alice, Usage{Disk: 201}, 10, false}, false},
	} {
		var b Book
		b.SetLimits(Limits{Memory: 1 << 20, UserMemory: 1000, TenantMemory: 1500, UserDisk: 1000})
		b.Add(c.full, Usage{Memory: 2000, Disk: 2000})
		q := b.OpenQueue(alice)
		if got := b.MayWait(&q, c.publish); got != c.want {
			t.Errorf("%+v: got %v", c, got)
		}
	}
}

func TestNearlyUsedQuotas(t *testing.T) {
	var b Book
	b.SetLimits(Limits{Memory: 2000, UserMemory: 1200, TenantMemory: 1000, TenantDisk: 100, UserQueues: 10})
	b.Add(alice, Usage{Memory: 10, Disk: 100, Queues: 7})
	b.Add(carol, Usage{Memory: 750, Disk: 74, Queues: 1})
	b.Add("ann", Usage{Memory: 899, Disk: 100, Queues: 9})
	var got []string
	for _, l := range b.NearlyUsed() {
		got = append(got, fmt.Sprint(l.Holder, " ", l.Setting, " ", l.Used, "/", l.Limit))
	}
	slices.Sort(got)
	want := []string{"ann maxQueuesPerUser 9/10", `tenant "acme/" maxDiskPerTenant 100/100`, `tenant "other/" maxMemoryPerTenant 750/1000`}
	if !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}
