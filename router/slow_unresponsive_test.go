package router

import (
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"qdrouter/amqp"
	"qdrouter/internal/testkit/testsize"
)

var sharedAddresses = []AddressConfig{{Prefix: "all", Distribution: Multicast, Priority: -1}, {Prefix: "near", Distribution: Closest, Priority: -1}}

// publish sends up to n messages within d, to the addresses in turn, while the healthy consumer good accepts all that it gets.
func publish(snd, good *end, n int, d time.Duration, to ...string) (all []*sent) {
	for end := time.Now().Add(d); time.Now().Before(end); time.Sleep(5 * time.Millisecond) {
		for len(all) < n && snd.l.Credit() > 0 {
			all = append(all, snd.transfer(&amqp.OutDelivery{}, addressed(to[len(all)%len(to)], "x")))
		}
		synctest.Wait()
		snd.p.g.run()
		good.accept()
	}
	return all
}

// TestSilentConsumer: a consumer that has credit but sends no outcomes does not block delivery to other consumers, local or remote,
// and misses no message. When it finally settles, the sender has its initial credit and no more (RT F36b).
func TestSilentConsumer(t *testing.T) {
	testsize.Heavy(t)
	for _, c := range []struct {
		name, target, silent, good string
		each                       int
	}{
		{"multicast", "all", "all", "all", 2000},
		{"closest", "near", "near", "near", 1000},
		{"anonymous", "", "one", "other", 1000},
	} {
		for i := range 8 {
			synctest.Test(t, func(t *testing.T) {
				s := newSite(t, 1, sharedAddresses...)
				s.connect(0)
				routers := []*rig{s.edge, s.interiors[0]}
				from, g, leaves := routers[i%2], routers[i/2%2], i >= 4
				silent, good := g.peer(nil).receiver(c.silent, 10000), g.peer(nil).receiver(c.good, 10000)
				snd := from.peer(nil).sender(c.target)
				all := publish(snd, good, 2000, 1500*time.Millisecond, c.silent, c.good)
				if len(good.got) != c.each || len(silent.got) != c.each {
					t.Fatalf("%s, from %s to %s: the healthy consumer got %d, the unresponsive one %d, want %d", c.name, from.r.opts.ID, g.r.opts.ID, len(good.got), len(silent.got), c.each)
				}
				if leaves {
					silent.close()
				} else {
					silent.accept()
					wantDispositions(t, all, "accepted settled")
				}
				snd.wantCredit(t, 250, false)
			})
		}
	}
}

// TestSilentConsumerOfRemoteSender: the same for a multicast from another router, with the healthy consumer at either router.
func TestSilentConsumerOfRemoteSender(t *testing.T) {
	for _, up := range []bool{false, true} {
		for _, alone := range []bool{false, true} {
			synctest.Test(t, func(t *testing.T) {
				s := newSite(t, 1, sharedAddresses...)
				s.connect(0)
				from, to := s.interiors[0], s.edge
				if up {
					from, to = to, from
				}
				other := to
				if alone {
					other = from
				}
				silent, good := to.peer(nil).receiver("all", 10000), other.peer(nil).receiver("all", 10000)
				all := publish(from.peer(nil).sender("all"), good, 2000, 1500*time.Millisecond, "all")
				if len(good.got) != 2000 || len(silent.got) != 2000 {
					t.Fatalf("up %v, alone %v: the healthy consumer got %d, the unresponsive one %d, want 2000 each", up, alone, len(good.got), len(silent.got))
				}
				silent.accept()
				wantDispositions(t, all, "accepted settled")
			})
		}
	}
}

// TestBusyIsNotSilent: a consumer's outcome counts, however late it is, if the consumer blocks no other consumer or has shown that
// it reads.
func TestBusyIsNotSilent(t *testing.T) {
	for _, c := range []struct {
		name, other string
		credit      uint32
		n           int
		reads       bool
		role        Role
	}{
		{name: "the sender has credit", other: "all", credit: 1000, n: 249},
		{name: "no other consumer", other: "else", credit: 1000, n: 250},
		{name: "the consumer grants no more credit", other: "all", credit: 250, n: 250},
		{name: "the consumer is a broker", other: "all", credit: 1000, n: 250, role: RoleRouteContainer},
		{name: "the consumer has read everything", other: "all", credit: 1000, n: 250, reads: true},
	} {
		t.Run(c.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				g := newRig(t, nil, sharedAddresses...)
				p := g.peer(func(o *ConnOptions, _ *amqp.ConnConfig) { o.Role = c.role })
				busy, good := p.receiver("all", c.credit), g.peer(nil).receiver(c.other, 1000)
				all := publish(g.peer(nil).sender("all"), good, c.n, 100*time.Millisecond, "all")
				if c.reads {
					busy.grant(1)
				}
				time.Sleep(9 * time.Second)
				busy.sendDisposition(0, c.n-1, statePlainRejected, true)
				wantDispositions(t, all, "rejected settled")
			})
		})
	}
}

// TestAllBusy: while no consumer has accepted a multicast, its sender waits for the outcomes, wherever the consumers are.
func TestAllBusy(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newSite(t, 1, sharedAddresses...)
		s.connect(0)
		busy, unrelated := s.edge.peer(nil).receiver("all", 1000), s.edge.peer(nil).receiver("else", 1)
		all := publish(s.interiors[0].peer(nil).sender("all"), unrelated, 1000, 9*time.Second, "all")
		if wantDispositions(t, all); len(all) != 250 {
			t.Errorf("%d messages were sent, want 250", len(all))
		}
		busy.accept()
		wantDispositions(t, all, "accepted settled")
	})
}

// TestPauseLosesNothing: a multicast consumer misses no message by stalling for three seconds, or by having no credit for any length
// of time. Meanwhile the other consumers get more messages than the sender may have unsettled (RT F36a, F36b).
func TestPauseLosesNothing(t *testing.T) {
	testsize.Heavy(t)
	const n = 40000 // more than the backlog limit
	for credit, pause := range map[uint32]time.Duration{n: 3 * time.Second, 1000: 9 * time.Second} {
		synctest.Test(t, func(t *testing.T) {
			g := newRig(t, nil, sharedAddresses...)
			way := stallCauses[1]
			if credit < n {
				way.edit = nil
			}
			p := g.peer(way.edit)
			slow, good := p.receiver("all", credit), g.peer(nil).receiver("all", n)
			way.stop(p)
			all := publish(g.peer(nil).sender("all"), good, n, pause, "all")
			if len(all) < 10000 || len(all) == n {
				t.Errorf("credit %d: %d messages were sent during the pause, want at least 10000 but not all", credit, len(all))
			}
			way.on(p)
			slow.grant(n)
			if len(slow.got) != len(all) {
				t.Errorf("credit %d: the paused consumer got %d of %d messages", credit, len(slow.got), len(all))
			}
		})
	}
}

// TestManySilent: many unresponsive consumers with a few deliveries each do not block an anonymous sender's messages to other
// consumers. Together they use at most a quarter of the memory.
func TestManySilent(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := newRig(t, nil)
		g.r.SetMessageMemory(1 << 20)
		to := []string{"good"}
		for i := range 40 {
			to = append(to, fmt.Sprint(i))
			g.peer(nil).receiver(fmt.Sprint(i), 10000)
		}
		all := publish(g.peer(nil).sender(""), g.peer(nil).receiver("good", 10000), 100000, 2*time.Second, to...)
		if kept := g.r.budget.Used.Load(); len(all) < 2000 || kept > 1<<18+advancedDeliveryBytes {
			t.Errorf("%d messages were sent and %d bytes are in use; want at least 2000 messages within a quarter of the memory", len(all), kept)
		}
	})
}
