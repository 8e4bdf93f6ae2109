package broker_test

import (
	"bytes"
	"fmt"
	"strings"
	"testing"

	"qdrouter/amqp"
	"qdrouter/broker"
	"qdrouter/broker/queue"
	"qdrouter/internal/queuelink"
	"qdrouter/internal/testkit/testsize"
)

// fillQueue sends a message until it is refused, and returns how often it was accepted.
func (r *routerPeer) fillQueue(user, name string, payload []byte) (count int64) {
	for l := r.link(user, name); r.deliver(l, nil, payload) == nil; {
		count++
	}
	return count
}

// A tenant that takes all that it may makes another lose nothing, and any number of tenants stay near maxMemory.
func TestStoredDeadLettersOfSeveralTenants(t *testing.T) {
	t.Parallel()
	const limit = 2 << 20
	dir, counts := t.TempDir(), []int{200, 90, 90, 90, 90}
	b, r := startWithTenants(t, dir, broker.Limits{})
	for i, count := range counts {
		space := fmt.Sprint(i, "/")
		mustSucceed(t, b.CreateFor(space, queue.Definition{Name: space + "from", Durable: true, Waypoint: true, DeadLetterAddress: space + "dead"}))
		mustSucceed(t, b.CreateFor(space, queue.Definition{Name: space + "dead"}))
		r.enqueue("sender", space+"from", count, durableMessage(make([]byte, 10_000)))
	}
	var consumers []*routerPeer
	var taken []*amqp.Disposition
	for i, count := range counts {
		c := joinAsRouter(t, b)
		consumers, taken = append(consumers, c), append(taken, c.take("consumer", fmt.Sprint(i, "/from"), uint32(count)))
	}
	b.SetLimits(broker.Limits{Memory: limit})
	for i, d := range taken {
		d.State = amqp.AppendRejected(nil, nil)
		consumers[i].send(d)
		until(t, "the dead letters", func() bool { q, _ := b.Queue(fmt.Sprint(i, "/from")); return q.Count == int64(q.DeadLettersWaiting) })
	}
	if kept, used := depth(b, "1/dead"), b.Usage().Memory; kept != 90 || used > limit*16/10 {
		t.Errorf("the second tenant has %d of 90 dead letters, and the broker uses %d bytes", kept, used)
	}
}

func TestQueuesForDeadLettersStayNearATenantsQuotas(t *testing.T) {
	t.Parallel()
	for name, tt := range map[string]struct {
		space  string // of the source's creator
		limits broker.Limits
	}{
		"queues":            {"acme/", broker.Limits{TenantQueues: 20}},
		"memory":            {"acme/", broker.Limits{TenantMemory: 40_000}},
		"a declared source": {"", broker.Limits{TenantQueues: 20}},
	} {
		t.Run(name, func(t *testing.T) {
			b, r := startWithTenants(t, "", broker.Limits{})
			mustSucceed(t, b.CreateFor(tt.space, queue.Definition{Name: "acme/from", Waypoint: true}))
			r.enqueue("sender", "acme/from", 50, message("m"))
			b.SetLimits(tt.limits)
			for i := range 50 {
				mustSucceed(t, b.UpdateFor("acme/", queue.Definition{Name: "acme/from", Waypoint: true, DeadLetterAddress: fmt.Sprint("acme/", i)}))
				joinAsRouter(t, b).conclude("acme/from", 1, amqp.AppendRejected(nil, nil))
			}
			if n := b.Usage().Queues; n < 15 || n > 25 {
				t.Errorf("there are %d on-demand queues", n)
			}
		})
	}
}

func TestOperatorTakesADeclaredQueuesDeadLettersBack(t *testing.T) {
	b, r := startWithTenants(t, "", broker.Limits{})
	d := queue.Definition{Name: "acme/from", Waypoint: true, DeadLetterAddress: "acme/dead"}
	mustSucceed(t, b.Declare(d))
	mustSucceed(t, b.UpdateFor("acme/", d))
	mustSucceed(t, b.UpdateFor("", d))
	r.enqueue("sender", "acme/from", 1, message("m"))
	r.conclude("acme/from", 1, amqp.AppendRejected(nil, nil))
	wantChargedTo(t, b, "acme/dead", `the queues of template "acme"`)
}

func TestTenantFarBeyondMaxMemoryMakesNoOtherLoseDeadLetters(t *testing.T) {
	b, r := startWithTenants(t, "", broker.Limits{})
	r.enqueue(member("acme", 0), "acme/hoard", 200, messageOfSize(10_000))
	mustSucceed(t, b.CreateFor("beta/", queue.Definition{Name: "beta/from", DeadLetterAddress: "beta/dead"}))
	r.enqueue("sender", "beta/from", 5, message("m"))
	d := r.take("consumer", "beta/from", 5)
	b.SetLimits(broker.Limits{Memory: 1 << 20})
	d.State = amqp.AppendRejected(nil, nil)
	r.send(d)
	until(t, "the rejections", func() bool { return depth(b, "beta/from") == 0 })
	if kept := depth(b, "beta/dead"); kept != 5 {
		t.Errorf("%d of 5 dead letters are kept", kept)
	}
}

func TestMovesStayWithinATenantsQuotas(t *testing.T) {
	t.Parallel()
	const count = 60
	for name, tt := range map[string]struct {
		from, to queue.Definition
		refusal  string
	}{
		"into memory": {queue.Definition{Durable: true}, queue.Definition{}, "maxMemoryPerTenant"},
		"onto disk":   {queue.Definition{}, queue.Definition{Durable: true}, "maxDiskPerTenant"},
	} {
		t.Run(name, func(t *testing.T) {
			b, r := startWithTenants(t, t.TempDir(), broker.Limits{})
			tt.from.Name, tt.from.DeadLetterAddress, tt.to.Name = "acme/from", "acme/to", "acme/to"
			mustSucceed(t, b.CreateFor("acme/", tt.from))
			mustSucceed(t, b.CreateFor("acme/", tt.to))
			r.enqueue("sender", "acme/from", count, durableMessage(make([]byte, 10_000)))
			limits := broker.Limits{TenantMemory: 200_000}
			if tt.to.Durable {
				limits = broker.Limits{TenantDisk: 200_000}
			}
			b.SetLimits(limits)
			moved, err := b.MoveSelected("", "acme/from", "acme/to", broker.Selection{}, 0)
			if moved < 15 || moved > 23 || err == nil || !strings.Contains(err.Error(), tt.refusal) {
				t.Fatalf("%d messages are moved, with the error %v", moved, err)
			}
			r.conclude("acme/from", uint32(count-moved), amqp.AppendRejected(nil, nil))
			if from, _ := b.Queue("acme/from"); depth(b, "acme/to") <= int64(moved) || depth(b, "acme/to") > 25 || from.Count+depth(b, "acme/to") != count {
				t.Errorf("%d messages are kept and %d wait, want one and a quarter quotas kept", depth(b, "acme/to"), from.Count)
			}
			b.SetLimits(broker.Limits{})
			until(t, "the waiting dead letters", func() bool { return depth(b, "acme/to") == count })
		})
	}
}

// The copies of a run of dead letters are counted before their originals are freed.
func TestDeadLettersWithinMemoryAreNotLost(t *testing.T) {
	const count = 18
	b, r := startWithTenants(t, "", broker.Limits{TenantMemory: 200_000})
	mustSucceed(t, b.CreateFor("acme/", queue.Definition{Name: "acme/from", DeadLetterAddress: "acme/to"}))
	mustSucceed(t, b.CreateFor("acme/", queue.Definition{Name: "acme/to"}))
	r.enqueue("sender", "acme/from", count, messageOfSize(10_000))
	b.SetLimits(broker.Limits{TenantMemory: 120_000})
	r.conclude("acme/from", count, amqp.AppendRejected(nil, nil))
	if kept := depth(b, "acme/to"); kept != count {
		t.Errorf("%d of %d dead letters are kept", kept, count)
	}
}

// Short dead letters lose their annotations before they take a tenant far beyond its quota, and none is lost.
func TestShortDeadLettersOfAFullTenantAreKept(t *testing.T) {
	testsize.Heavy(t)
	t.Parallel()
	const quota = 100_000
	for _, disk := range []bool{false, true} {
		for _, length := range []int{1, 1000} {
			t.Run(fmt.Sprint("disk=", disk, "/error=", length), func(t *testing.T) {
				dir, limits := "", broker.Limits{TenantMemory: quota}
				if disk {
					dir, limits = t.TempDir(), broker.Limits{TenantDisk: quota}
				}
				b, r := startWithTenants(t, dir, limits)
				mustSucceed(t, b.CreateFor("acme/", queue.Definition{Name: "acme/from", Durable: disk, DeadLetterAddress: "acme/dead"}))
				mustSucceed(t, b.CreateFor("acme/", queue.Definition{Name: "acme/dead", Durable: disk}))
				count := r.fillQueue(member("acme", 0), "acme/from", durableMessage(make([]byte, 50)))
				r.conclude("acme/from", uint32(count), amqp.AppendRejected(nil, &amqp.Error{Condition: "app:failed", Description: strings.Repeat("e", length)}))
				if kept, used := depth(b, "acme/dead"), usageOf(b, acme); kept != count || max(used.Memory, used.Disk) > quota*4/3 {
					t.Errorf("%d of %d dead letters are kept, with the usage %+v", kept, count, used)
				}
				letters, _ := b.FirstMessages("acme/dead", 0, int(count))
				for _, m := range letters {
					if _, err := amqp.WalkMessage(m.Payload, amqp.DepthProperties, true); err != nil || !bytes.HasSuffix(m.Payload, make([]byte, 50)) {
						t.Fatalf("the dead letter %x is damaged: %v", m.Payload, err)
					}
				}
				from, _ := b.Queue("acme/from")
				replayed, err := b.Replay("acme/dead", broker.ReplayOptions{Space: "acme/"})
				if bare := int64(from.AnnotationsDropped); err != nil || bare == count || int64(replayed.Count) != count-bare {
					t.Errorf("%d of %d have no annotations, and the replay has the result %+v, %v", bare, count, replayed, err)
				}
				if _, err := b.MoveSelected("", "acme/dead", "acme/from", broker.Selection{}, 0); err != nil || depth(b, "acme/from") != count {
					t.Errorf("%d of %d messages are back, %v", depth(b, "acme/from"), count, err)
				}
			})
		}
	}
}

func TestDeadLettersOfAllUsersLeaveMemoryForAnother(t *testing.T) {
	const count = 950
	for _, spaces := range [][]string{{"a/", "b/", "c/", "d/"}, {""}} {
		b, r := startWithTenants(t, "", broker.Limits{Memory: 1 << 20})
		for _, space := range spaces {
			b.SetTemplates([]broker.Template{{Prefix: "beta"}, {Prefix: space + "dead"}, {Prefix: space + "from", Definition: queue.Definition{DeadLetterAddress: space + "dead"}}})
			for l, i := r.link(queuelink.User("u", space, ""), space+"from"), 0; i < count/len(spaces); i++ {
				wantNone(t, r.deliver(l, nil, message("m")))
			}
			why := &amqp.Error{Condition: "app:failed", Description: strings.Repeat("e", 1000)}
			joinAsRouter(t, b).conclude(space+"from", uint32(count/len(spaces)), amqp.AppendRejected(nil, why))
			if kept := depth(b, space+"dead"); kept != int64(count/len(spaces)) {
				t.Errorf("%d dead letters of %q are kept", kept, space)
			}
		}
		wantNone(t, r.tryLink(member("beta", 0), "beta/q"))
	}
}

func TestDeadLettersCannotGrowFromQueueToQueue(t *testing.T) {
	t.Parallel()
	const quota = 300_000
	b, r := startWithTenants(t, "", broker.Limits{TenantMemory: quota})
	var names []string
	for i, length := range []int{1, 280, 850, 2000, 4000, 1} {
		names = append(names, fmt.Sprint("acme/", i, strings.Repeat("x", length)))
	}
	last := len(names) - 1
	for i, name := range names[:last] {
		mustSucceed(t, b.CreateFor("acme/", queue.Definition{Name: name, DeadLetterAddress: names[i+1]}))
	}
	mustSucceed(t, b.CreateFor("acme/", queue.Definition{Name: names[last]}))
	count := r.fillQueue(member("acme", 0), names[0], messageOfSize(260))
	for _, name := range names[:last] {
		joinAsRouter(t, b).conclude(name, uint32(count), amqp.AppendRejected(nil, nil))
	}
	if q, _ := b.Queue(names[last]); q.Count != count || q.Size > quota*4/3 {
		t.Errorf("%d of %d messages have arrived, with %d bytes", q.Count, count, q.Size)
	}
}

func TestMoveWithinATenantKeepsAUsersQuota(t *testing.T) {
	const quota = 200_000
	b, r := startWithTenants(t, "", broker.Limits{UserMemory: quota})
	r.link(member("acme", 0), "acme/to")
	var err error
	for i := 1; i < 4; i++ {
		name := fmt.Sprint("acme/", i)
		r.fillQueue(member("acme", i), name, messageOfSize(10_000))
		_, err = b.MoveSelected("", name, "acme/to", broker.Selection{}, 0)
	}
	if used := usageOf(b, member("acme", 0)).Memory; used > quota*5/4 || err == nil || !strings.Contains(err.Error(), "maxMemoryPerUser") {
		t.Errorf("the user has %d bytes, and the last move has the result %v", used, err)
	}
}

func TestReplayChargesTheTenantThatAsks(t *testing.T) {
	b, r := startWithTenants(t, "", broker.Limits{})
	mustSucceed(t, b.Declare(queue.Definition{Name: "acme/dead"}))
	mustSucceed(t, b.CreateFor("acme/", queue.Definition{Name: "acme/from", DeadLetterAddress: "acme/dead"}))
	r.enqueue("sender", "acme/from", 1, message("m"))
	r.conclude("acme/from", 1, amqp.AppendRejected(nil, nil))
	mustSucceed(t, b.Delete("acme/from", false, false))
	_, err := b.Replay("acme/dead", broker.ReplayOptions{Space: "acme/"})
	mustSucceed(t, err)
	wantChargedTo(t, b, "acme/from", `the queues of "acme/"`)
}

func TestDeadLetterQueueOfATemplateIsChargedToTheTenant(t *testing.T) {
	b, r := startWithTenants(t, "", broker.Limits{})
	for target, owner := range map[string]string{"acme/dead": `the queues of "acme/"`, "beta/dead": `the queues of template "beta"`} {
		source := "acme/to-" + target
		mustSucceed(t, b.CreateFor("acme/", queue.Definition{Name: source, DeadLetterAddress: target}))
		r.enqueue("sender", source, 1, message("m"))
		r.conclude(source, 1, amqp.AppendRejected(nil, nil))
		wantChargedTo(t, b, target, owner)
	}
}

// A service outside the tenant may have a subscription or a template's queue in the tenant's space.
func TestTenantsDeadLettersThroughAServicesQueuesAreBounded(t *testing.T) {
	t.Parallel()
	const tenants = `the queues of "acme/"`
	for name, creator := range map[string]string{"its own topic": "acme/", "a declared topic": ""} {
		t.Run(name, func(t *testing.T) {
			inVirtualTime(t, func(t *testing.T) {
				b, r := startWithTenants(t, "", broker.Limits{TenantQueues: 4})
				d := queue.Definition{Name: "acme/news", Topic: queue.Topic{Enabled: true}, MaxTTL: 1}
				mustSucceed(t, b.CreateFor(creator, d))
				r.consume("service", "acme/news", "audit", "")
				publisher := r.link("sender", "acme/news")
				for i := range 10 {
					d.ExpiryAddress = fmt.Sprint("acme/", i)
					mustSucceed(t, b.UpdateFor("acme/", d))
					wantNone(t, r.deliver(publisher, nil, message("m")))
					until(t, "the expiry", func() bool {
						s := b.List(broker.KindSubscription, "").Subscriptions()[0]
						return s.Count == 0 || s.DeadLettersWaiting > 0
					})
				}
				wantChargedTo(t, b, "acme/0", tenants)
				if n := b.Usage().Queues; n != 6 {
					t.Errorf("there are %d on-demand queues, want the subscription and 5 of the tenant", n)
				}
			})
		})
	}
}

// A service may attach first to the queues for the dead letters of several tenants.
func TestDeadLettersInAServicesQueue(t *testing.T) {
	const quota = 1 << 20
	for name, tenantQueues := range map[string]int{"the tenant takes it over": 0, "the tenant has no queue left": 1} {
		t.Run(name, func(t *testing.T) {
			b, r := startWithTenants(t, "", broker.Limits{Memory: 16 * quota, UserMemory: quota, TenantMemory: quota})
			for _, space := range []string{"acme/", "beta/"} {
				r.link("service", space+"dead")
				mustSucceed(t, b.CreateFor(space, queue.Definition{Name: space + "from", DeadLetterAddress: space + "dead"}))
			}
			b.SetLimits(broker.Limits{Memory: 16 * quota, UserMemory: quota, TenantMemory: quota, TenantQueues: tenantQueues})
			rejectTen := func(name string) {
				r.enqueue("sender", name, 10, messageOfSize(50_000))
				joinAsRouter(t, b).conclude(name, 10, amqp.AppendRejected(nil, nil))
			}
			rejectTen("acme/from")
			wantChargedTo(t, b, "acme/dead", "service") // while its quota lasts
			rejectTen("acme/from")
			rejectTen("beta/from")
			if used := usageOf(b, "service").Memory; used > quota+quota/4 {
				t.Errorf("the service has %d bytes, and a quota of %d", used, quota)
			}
			if kept := depth(b, "beta/dead"); tenantQueues == 0 && kept != 10 {
				t.Errorf("the other tenant has %d of 10 dead letters", kept)
			}
		})
	}
}

// The bound does not depend on who attaches to a template's queue first.
func TestDeadLettersFromAServicesQueueThatATenantUses(t *testing.T) {
	const quota = 1 << 20
	for _, monitored := range []bool{false, true} {
		b, r := startWithTenants(t, "", broker.Limits{Memory: 4 * quota, UserMemory: quota, TenantMemory: quota})
		b.SetTemplates([]broker.Template{{Prefix: "acme"}, {Prefix: "beta"}, {Prefix: "acme/work", Definition: queue.Definition{DeadLetterAddress: "acme/dead"}}})
		r.link("worker", "acme/work")
		if monitored {
			r.link("service", "acme/dead")
		}
		for range 4 {
			r.enqueue(member("acme", 0), "acme/work", 10, messageOfSize(50_000))
			joinAsRouter(t, b).conclude("acme/work", 10, amqp.AppendRejected(nil, nil))
		}
		waiting, _ := b.Queue("acme/work")
		if used := b.Usage().Memory - waiting.Size; used < quota || used > quota*3/2 {
			t.Errorf("monitored: %v: the dead letters take %d bytes, and the quota is %d", monitored, used, quota)
		}
	}
}

func TestDeadLettersStayATenantsThroughAChainOfAServicesQueues(t *testing.T) {
	b, r := startWithTenants(t, "", broker.Limits{})
	b.SetTemplates([]broker.Template{{Prefix: "acme"}, {Prefix: "acme/work", Definition: queue.Definition{DeadLetterAddress: "acme/retry"}},
		{Prefix: "acme/retry", Definition: queue.Definition{DeadLetterAddress: "acme/dead"}}})
	r.link("worker", "acme/work")
	r.link("worker", "acme/retry")
	r.enqueue(member("acme", 0), "acme/work", 1, message("m"))
	joinAsRouter(t, b).conclude("acme/work", 1, amqp.AppendRejected(nil, nil))
	joinAsRouter(t, b).conclude("acme/retry", 1, amqp.AppendRejected(nil, nil))
	wantChargedTo(t, b, "acme/dead", `the queues of "acme/"`)
}

func TestTenantsReplayUsesAServicesQueue(t *testing.T) {
	for space, owner := range map[string]string{"acme/": `the queues of "acme/"`, "": `the queues of template "acme"`} {
		b, r := startWithTenants(t, "", broker.Limits{})
		b.SetTemplates([]broker.Template{{Prefix: "acme"}, {Prefix: "acme/work", Definition: queue.Definition{DeadLetterAddress: "acme/dead"}}})
		r.enqueue("worker", "acme/work", 1, message("m"))
		joinAsRouter(t, b).conclude("acme/work", 1, amqp.AppendRejected(nil, nil))
		if _, err := b.Replay("acme/dead", broker.ReplayOptions{Space: space}); err != nil {
			t.Fatal(err)
		}
		joinAsRouter(t, b).conclude("acme/work", 1, amqp.AppendRejected(nil, nil))
		wantChargedTo(t, b, "acme/dead", owner)
	}
}

func TestFirstTenantsDeadLettersLetAnotherStart(t *testing.T) {
	testsize.Long(t)
	t.Parallel()
	t.Run("queues", func(t *testing.T) {
		b, r := startWithTenants(t, "", broker.Limits{Queues: 100, UserQueues: 25})
		mustSucceed(t, b.CreateFor("acme/", queue.Definition{Name: "acme/from"}))
		r.enqueue(member("acme", 0), "acme/from", 110, message("m"))
		for i := range 110 {
			mustSucceed(t, b.UpdateFor("acme/", queue.Definition{Name: "acme/from", DeadLetterAddress: fmt.Sprint("acme/", i)}))
			joinAsRouter(t, b).conclude("acme/from", 1, amqp.AppendRejected(nil, nil))
		}
		wantNone(t, r.tryLink(member("beta", 0), "beta/q"))
	})
	t.Run("memory", func(t *testing.T) {
		b, r := startWithTenants(t, t.TempDir(), broker.Limits{Memory: 1 << 20})
		mustSucceed(t, b.CreateFor("acme/", queue.Definition{Name: "acme/from", Durable: true, DeadLetterAddress: "acme/dead"}))
		mustSucceed(t, b.CreateFor("acme/", queue.Definition{Name: "acme/dead"}))
		r.enqueue(member("acme", 0), "acme/from", 1000, durableMessage(make([]byte, 900)))
		joinAsRouter(t, b).conclude("acme/from", 950, amqp.AppendRejected(nil, nil))
		for range 50 { // one at a time, to take what the first ones have left
			c := joinAsRouter(t, b)
			c.conclude("acme/from", 1, amqp.AppendRejected(nil, nil))
			c.send(&amqp.Detach{Handle: c.handles, Closed: true})
			want[*amqp.Detach](c.peer)
		}
		wantNone(t, r.tryLink(member("beta", 0), "beta/q"))
	})
}
