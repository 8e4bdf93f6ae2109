package broker_test

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"

	"qdrouter/amqp"
	"qdrouter/broker"
	"qdrouter/broker/queue"
	"qdrouter/broker/store"
	"qdrouter/internal/queuelink"
)

// member returns the i-th anonymous user of a tenant.
func member(tenant string, i int) string {
	return queuelink.User("", tenant+"/", fmt.Sprint("10.0.0.", i))
}

// startWithTenants starts a broker with a template for each of the tenants acme and beta.
func startWithTenants(t *testing.T, dir string, l broker.Limits) (*broker.Broker, *routerPeer) {
	t.Helper()
	b, r := startWithLimits(t, broker.Options{Dir: dir}, l)
	d := queue.Definition{Durable: dir != ""}
	b.SetTemplates([]broker.Template{{Prefix: "acme", Definition: d}, {Prefix: "beta", Definition: d}})
	return b, r
}

// restart closes a broker and starts another on its store.
func restart(t *testing.T, b *broker.Broker, dir string, l broker.Limits) (*broker.Broker, *routerPeer) {
	t.Helper()
	mustSucceed(t, b.Close())
	return startWithTenants(t, dir, l)
}

func usageOf(b *broker.Broker, name string) broker.QuotaUsage {
	all := b.QuotaUsage()
	if i := slices.IndexFunc(all, func(u broker.QuotaUsage) bool { return u.Name == name }); i >= 0 {
		return all[i]
	}
	return broker.QuotaUsage{}
}

const acme = `tenant "acme/"`

func wantChargedTo(t *testing.T, b *broker.Broker, name, user string) {
	t.Helper()
	if q, ok := b.Queue(name); !ok || q.ChargedTo != user {
		t.Errorf("the queue %s exists: %v, and is charged to %q, want %q", name, ok, q.ChargedTo, user)
	}
}

// fillWithUsers has new users of acme fill a queue each, until one cannot attach or send at all. It returns that refusal.
func (r *routerPeer) fillWithUsers() *amqp.Error {
	for i := 0; ; i++ {
		if e := r.tryLink(member("acme", i), fmt.Sprint("acme/", i)); e != nil {
			return e
		}
		if e := r.deliver(r.handles, nil, messageOfSize(50_000)); e != nil {
			return e
		}
	}
}

func TestTenantMemoryQuota(t *testing.T) {
	for _, tt := range []struct {
		name, refusal string
		quota         int64
		alone         bool
		least, most   int64 // sixteenths of maxMemory
	}{
		{"set", "maxMemoryPerTenant: 1048576", 1 << 20, true, 3, 5},
		{"default beside another tenant", "maxMemoryPerTenant: 2097152", 0, false, 7, 10},
		{"default for a single tenant", "maxMemory: 4194304", 0, true, 11, 14},
	} {
		t.Run(tt.name, func(t *testing.T) {
			b, r := startWithTenants(t, "", broker.Limits{Memory: 4 << 20, TenantMemory: tt.quota})
			if !tt.alone {
				r.link(member("beta", 0), "beta/q")
			}
			wantLimit(t, r.fillWithUsers(), tt.refusal)
			if used := usageOf(b, acme).Memory; used < tt.least<<18 || used > tt.most<<18 {
				t.Errorf("the tenant has %d bytes, want %d to %d sixteenths", used, tt.least, tt.most)
			}
			r.enqueue(member("beta", 0), "beta/q", 2, messageOfSize(50_000))
		})
	}
}

func TestTenantQueueQuota(t *testing.T) {
	for _, tt := range []struct {
		quota, wanted int
		alone         bool
	}{{3, 3, true}, {0, 8, false}, {0, 14, true}} {
		b, r := startWithTenants(t, "", broker.Limits{Queues: 16, TenantQueues: tt.quota})
		if !tt.alone {
			r.link(member("beta", 0), "beta/q")
		}
		wantLimit(t, r.fillWithUsers(), "maxQueuesPerTenant")
		if got := usageOf(b, acme).Queues; got != tt.wanted {
			t.Errorf("%+v: the tenant has %d queues", tt, got)
		}
		r.link(member("beta", 0), "beta/other")
	}
}

func TestTenantsShareACatchAllTemplate(t *testing.T) {
	b, r := startWithTenants(t, "", broker.Limits{})
	b.SetTemplates([]broker.Template{{Prefix: "*", MaxQueues: 50}})
	for i := range 30 { // these are not the template's
		mustSucceed(t, b.CreateFor("beta/", queue.Definition{Name: fmt.Sprint("beta/", i)}))
	}
	b.SetLimits(broker.Limits{Queues: 1000, UserQueues: 25})
	created := 0
	for r.tryLink(member("acme", created/20), fmt.Sprint("acme/", created)) == nil {
		created++
	}
	if created != 25 {
		t.Errorf("the tenant has created %d queues, want half of the template's", created)
	}
	r.enqueue(member("acme", 0), "acme/0", 30, message("m"))
	for i := range 30 {
		mustSucceed(t, b.UpdateFor("acme/", queue.Definition{Name: "acme/0", DeadLetterAddress: fmt.Sprint("acme/dead", i)}))
		joinAsRouter(t, b).conclude("acme/0", 1, amqp.AppendRejected(nil, nil))
	}
	if n := usageOf(b, acme).Queues; n != 31 {
		t.Errorf("the tenant has %d queues with those for its dead letters, want a quarter more than its share", n)
	}
	wantNone(t, r.tryLink(member("beta", 0), "beta/new"))
}

// A service could otherwise be made to create any number of queues, and a tenant would get them beyond its quota.
func TestServiceKeepsItsQueueInATenantsSpace(t *testing.T) {
	b, r := startWithTenants(t, "", broker.Limits{})
	r.link("service", "acme/replies")
	r.enqueue(member("acme", 0), "acme/own", 1, message("m"))
	r.link(member("acme", 0), "acme/replies")
	if _, err := b.MoveSelected("", "acme/own", "acme/replies", broker.Selection{}, 1); err != nil {
		t.Fatal(err)
	}
	wantChargedTo(t, b, "acme/replies", "service")
}

func TestUpdatesTakeAServicesQueuesOnlyNearTheQuota(t *testing.T) {
	b, r := startWithTenants(t, "", broker.Limits{Queues: 100, UserQueues: 10, TenantQueues: 8})
	var refusal *amqp.Error
	for i := 0; r.tryLink("service", fmt.Sprint("acme/", i)) == nil; i++ {
		if err := b.UpdateFor("acme/", queue.Definition{Name: fmt.Sprint("acme/", i), MaxCount: 7}); err != nil {
			if q, _ := b.Queue(fmt.Sprint("acme/", i)); !errors.As(err, &refusal) || q.Definition.MaxCount != 0 || q.ChargedTo != "service" {
				t.Fatalf("the update has failed with %v, and left %+v", err, q)
			}
		}
	}
	if n := usageOf(b, acme).Queues; n != 10 || b.Usage().Refusals < 2 || refusal == nil || !strings.Contains(refusal.Description, "maxQueuesPerTenant") {
		t.Errorf("the tenant has %d queues, want a quarter more than its quota; the refusal is %v", n, refusal)
	}
}

func TestOwnersSurviveARestart(t *testing.T) {
	t.Parallel()
	inVirtualTime(t, func(t *testing.T) {
		dir, limits, user := t.TempDir(), broker.Limits{TenantQueues: 5}, member("acme", 0)
		b, r := startWithTenants(t, dir, limits)
		mustSucceed(t, b.CreateFor("acme/", queue.Definition{Name: "acme/own", Durable: true, Waypoint: true}))
		mustSucceed(t, b.CreateFor("acme/", queue.Definition{Name: "acme/news", Durable: true, Waypoint: true, Topic: queue.Topic{Enabled: true}}))
		r.link(user, "acme/deleted")
		mustSucceed(t, b.Delete("acme/deleted", false, false))
		want[*amqp.Detach](r.peer)
		r.link(user, "acme/taken")
		mustSucceed(t, b.UpdateFor("", queue.Definition{Name: "acme/taken", Durable: true, Waypoint: true}))
		r.link(user, "acme/plain")
		r.link(user, "acme/updated")
		mustSucceed(t, b.UpdateFor("acme/", queue.Definition{Name: "acme/updated", Durable: true, Waypoint: true}))
		r.consume(user, "acme/news", "s", "")
		for range 3 {
			for name, owner := range map[string]string{
				"acme/own": `the queues of "acme/"`, "acme/news": `the queues of "acme/"`, "acme/taken": "",
				"acme/plain": user, "acme/updated": user, b.List(broker.KindSubscription, "").Subscriptions()[0].Definition.Name: user,
			} {
				wantChargedTo(t, b, name, owner)
			}
			wantLimit(t, r.tryLink(member("acme", 1), "acme/more"), "maxQueuesPerTenant")
			e, _ := b.CreateFor("acme/", queue.Definition{Name: "acme/more"}).(*amqp.Error)
			wantLimit(t, e, "maxQueuesPerTenant")
			b, r = restart(t, b, dir, limits)
		}
	})
}

// An earlier release keeps the record of owners, but does not update it.
func TestObsoleteOwnerIsRemoved(t *testing.T) {
	t.Parallel()
	inVirtualTime(t, func(t *testing.T) {
		dir := t.TempDir()
		b, r := startWithTenants(t, dir, broker.Limits{})
		r.link(member("acme", 0), "acme/q")
		mustSucceed(t, b.Close())
		var id queue.ID
		for _, op := range []queue.Op{{Kind: queue.Delete}, {Kind: queue.Declare, Seq: 1, Definition: &queue.Definition{Name: "declared", Durable: true}}} {
			s, err := store.Open(dir, store.Options{})
			mustSucceed(t, err)
			var state queue.State
			mustSucceed(t, s.Load(func(ops []queue.Op) error { state.Apply(ops); return nil }))
			if q := state.Queue("acme/q"); q != nil {
				id = q.ID
			}
			op.Queue = id // the second queue has the id of the first
			done := make(chan error, 1)
			s.Apply([]queue.Op{op}, func(err error) { done <- err })
			mustSucceed(t, errors.Join(<-done, s.Close()))
		}
		b, _ = startWithTenants(t, dir, broker.Limits{})
		wantChargedTo(t, b, "declared", "")
		mustSucceed(t, b.CheckInvariants())
	})
}

func TestOwnersSurviveAFailover(t *testing.T) {
	t.Parallel()
	inVirtualTime(t, func(t *testing.T) {
		f := newTestCluster(t, 3)
		f.start()
		leader := f.awaitHealthy()
		until(t, "the leader to create the queue", func() bool {
			b := f.leader()
			return b != nil && b.CreateFor("acme/", queue.Definition{Name: "acme/own", Durable: true, Waypoint: true}) == nil
		})
		former := f.leader()
		f.stop(leader)
		until(t, "another leader to charge the tenant", func() bool {
			b := f.leader()
			return b != nil && b != former && usageOf(b, acme).Queues == 1
		})
	})
}

func TestTenantAdoptsQueuesWithoutAnOwner(t *testing.T) {
	t.Parallel()
	inVirtualTime(t, func(t *testing.T) {
		dir := t.TempDir()
		b, _ := start(t, broker.Options{Dir: dir}, queue.Definition{Name: "acme/used", Durable: true}, queue.Definition{Name: "acme/updated", Durable: true})
		b, r := restart(t, b, dir, broker.Limits{})
		r.link(member("beta", 0), "acme/used")
		wantChargedTo(t, b, "acme/used", `the queues of template "acme"`)
		r.link(member("acme", 0), "acme/used")
		mustSucceed(t, b.UpdateFor("acme/", queue.Definition{Name: "acme/updated", Durable: true, MaxCount: 1}))
		b, _ = restart(t, b, dir, broker.Limits{})
		wantChargedTo(t, b, "acme/used", `the queues of "acme/"`)
		wantChargedTo(t, b, "acme/updated", `the queues of "acme/"`)
	})
}

func TestOperatorsUpdateExemptsAQueueAfterARestartToo(t *testing.T) {
	t.Parallel()
	inVirtualTime(t, func(t *testing.T) {
		dir := t.TempDir()
		b, r := startWithTenants(t, dir, broker.Limits{})
		r.link(member("acme", 0), "acme/q")
		for range 3 {
			mustSucceed(t, b.UpdateFor("", queue.Definition{Name: "acme/q", Durable: true, MaxCount: 5}))
			b, r = restart(t, b, dir, broker.Limits{})
			r.link(member("acme", 0), "acme/q")
			wantChargedTo(t, b, "acme/q", "")
		}
		mustSucceed(t, b.Delete("acme/q", false, false))
		b, r = restart(t, b, dir, broker.Limits{})
		r.link(member("acme", 0), "acme/q")
		b, _ = restart(t, b, dir, broker.Limits{})
		wantChargedTo(t, b, "acme/q", member("acme", 0))
		mustSucceed(t, b.CheckInvariants())
	})
}

func TestDiskQuota(t *testing.T) {
	t.Parallel()
	stored := durableMessage(make([]byte, 10_000))
	for setting, tt := range map[string]struct {
		limits broker.Limits
		second string // shares the quota
	}{
		"maxDiskPerUser: 105000":   {broker.Limits{UserDisk: 105_000}, member("acme", 0)},
		"maxDiskPerTenant: 105000": {broker.Limits{TenantDisk: 105_000}, member("acme", 1)},
	} {
		t.Run(setting, func(t *testing.T) {
			inVirtualTime(t, func(t *testing.T) {
				dir := t.TempDir()
				b, r := startWithTenants(t, dir, tt.limits)
				r.enqueue(member("acme", 0), "acme/a", 6, stored)
				r.enqueue(tt.second, "acme/b", 4, stored)
				for range 2 {
					l := r.link("any sender", "acme/b")
					wantLimit(t, r.deliver(l, nil, stored), setting)
					wantLimit(t, r.deliver(l, nil, messageOfSize(10_000)), setting) // without the durable flag
					r.enqueue(member("beta", 0), "beta/q", 2, stored)
					if used := usageOf(b, acme).Disk; used/10_000 != 10 {
						t.Errorf("the tenant has %d bytes on disk, want 10 messages", used)
					}
					b, r = restart(t, b, dir, tt.limits)
				}
				_, err := b.Purge("acme/a", 3)
				mustSucceed(t, err)
				a, other, x := r.link("publisher", "acme/a"), r.link("publisher", "acme/b"), r.newTxn()
				for _, l := range []uint32{a, a, other, other} {
					x.publish(l, stored)
				}
				x.commit(4)
				if state := want[*amqp.Disposition](r.peer).State; !strings.Contains(string(state), setting) {
					t.Errorf("a commit beyond the quota has the outcome %q", state)
				}
				r.enqueue("any sender", "acme/b", 3, stored)
			})
		})
	}
}

func TestSubscriptionAtASharedQuotaPausesItsTopic(t *testing.T) {
	const total = 100
	for name, tt := range map[string]struct {
		limits broker.Limits
		dir    string
	}{
		"maxDiskPerUser":     {broker.Limits{UserDisk: 300_000}, t.TempDir()},
		"maxDiskPerTenant":   {broker.Limits{TenantDisk: 300_000}, t.TempDir()},
		"maxMemoryPerTenant": {broker.Limits{TenantMemory: 600_000}, ""},
	} {
		t.Run(name, func(t *testing.T) {
			b, r := startWithTopic(t, tt.dir, tt.limits, queue.Topic{})
			r.consume(member("acme", 0), "news", "a", "")
			r.consume(member("acme", 1), "news", "b", "")
			f := feed{r: r, link: r.link("publisher", "news")}
			f.pauseAndResume(t, b, total, messageOfSize(10_000), func() {
				s := b.List(broker.KindSubscription, "").Subscriptions()[0]
				if err := b.ResumeFlow(s.Definition.Name); s.Count < 8 || s.Count > 30 || err == nil || !strings.Contains(err.Error(), name) {
					t.Fatalf("the subscription is %+v, and a resume has the result %v", s.Stats, err)
				}
			})
		})
	}
}

func TestMessageBeyondADiskQuotaDoesNotWait(t *testing.T) {
	_, r := startWithTopic(t, t.TempDir(), broker.Limits{UserDisk: 10_000}, queue.Topic{})
	r.consume("u", "news", "s", "")
	wantLimit(t, r.deliver(r.link("publisher", "news"), nil, durableMessage(make([]byte, 20_000))), "maxDiskPerUser")
}

func TestDeliveryDelayIsLimited(t *testing.T) {
	const hour = 3_600_000
	delayed := func(key string, value int64) []byte {
		return (&amqp.Message{MessageAnnotations: amqp.Map{{Key: amqp.Symbol(key), Value: value}}, Body: "m"}).Append(nil)
	}
	b, r := startWithLimits(t, broker.Options{}, broker.Limits{DeliveryDelay: hour}, queue.Definition{Name: "q", Waypoint: true, Refusal: queue.Release},
		queue.Definition{Name: "news", Waypoint: true, Topic: queue.Topic{Enabled: true}}, queue.Definition{Name: "other"})
	l := r.link("u", "q")
	wantNone(t, r.deliver(l, nil, delayed("x-opt-delivery-delay", hour)))
	for name, tt := range map[string]struct {
		e     *amqp.Error
		delay string
	}{
		"a delay":       {r.deliver(l, nil, delayed("x-opt-delivery-delay", hour+1)), "3600001 ms"},
		"a time":        {r.deliver(l, nil, delayed("x-opt-delivery-time", 1<<45)), "days"},
		"a transaction": {r.deliver(l, newTxn(), delayed("x-opt-delivery-delay", hour+1)), "3600001 ms"},
		"a topic":       {r.deliver(r.link("u", "news"), nil, delayed("x-opt-delivery-delay", hour+1)), "3600001 ms"},
	} {
		if tt.e == nil || !strings.Contains(tt.e.Description, "maxDeliveryDelay is 3600000 ms") || !strings.Contains(tt.e.Description, tt.delay) {
			t.Errorf("%s: got %v, want a rejection with the setting and both values", name, tt.e)
		}
	}
	b.SetLimits(broker.Limits{DeliveryDelay: 1})
	if moved, err := b.MoveSelected("", "q", "other", broker.Selection{}, 0); moved != 1 || err != nil {
		t.Errorf("%d delayed messages are moved, with the error %v", moved, err)
	}
}
