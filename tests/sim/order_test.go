package sim

import (
	"fmt"
	"math/rand/v2"
	"sync"
	"testing"
	"time"

	"qdrouter/amqp"
	. "qdrouter/tests/internal/client"
	"qdrouter/tests/internal/simnet"
	. "qdrouter/tests/internal/testbed"
)

// orderPaths lists the routers from the senders to the consumers: I is an interior router, and E an edge router.
var orderPaths = []string{"II", "III", "EI", "IE", "EIIE"}

// startPath starts a chain of routers with the same sections. The routers are named R0, R1 and so on.
func startPath(s *Simulation, path string, sections ...string) (routers []*Router) {
	for i, kind := range path {
		create := Interior
		if kind == 'E' {
			create = Edge
		}
		routers = append(routers, create(s, fmt.Sprint("R", i), sections...))
	}
	for i, r := range routers[1:] {
		if path[i] == 'E' {
			routers[i].Join(r)
		} else {
			r.Join(routers[i])
		}
	}
	Start(routers...)
	time.Sleep(10 * time.Second)
	return routers
}

// limitHop limits the bandwidth between the router with this index in a path and the next one.
func limitHop(s *Simulation, index, bytesPerSecond int) {
	s.Network.Limit(simnet.Between(fmt.Sprint("R", index), fmt.Sprint("R", index+1)), bytesPerSecond)
}

// TestSendersKeepTheirOrder has each style of sender mix small and streamed messages without awaiting outcomes, while one hop is slow (RT F60a).
func TestSendersKeepTheirOrder(t *testing.T) {
	t.Parallel()
	forEachSeed(t, 30, func(t *testing.T, seed uint64) {
		Simulate(t, time.Millisecond, func(s *Simulation) { mixSizes(s, seed) })
	})
}

func mixSizes(s *Simulation, seed uint64) {
	const count = 24
	random := rand.New(rand.NewPCG(seed, 0))
	path, distribution := orderPaths[seed%5], []string{"balanced", "closest", "multicast"}[seed%3]
	slowHop := random.IntN(len(path) - 1)
	limitHop(s, slowHop, 10<<20)
	routers := startPath(s, path, Section("address", Attributes{"prefix": "mixed", "distribution": distribution}))
	s.Logf("path %s, %s, slow hop %d", path, distribution, slowHop)

	last := routers[len(routers)-1]
	consumers := []*Receiver{ // the router holds streams for the first, and not for the second
		last.Connect(s).Receiver("mixed"), DialAs(s, last.Clients, "proton", AsProton).Session().Receiver("mixed"),
	}
	for _, in := range consumers {
		in.AcceptAll()
		in.Grant(1 << 30)
	}
	time.Sleep(2 * time.Second)

	var senders sync.WaitGroup
	total := 0
	for _, kind := range SenderKinds {
		for style, options := range map[string][]SendOption{"unsettled": nil, "presettled": {Presettled}} {
			l, sizes := routers[0].Connect(s).Sender(kind, "mixed"), rand.New(rand.NewPCG(seed, uint64(total)))
			total += count
			senders.Go(func() {
				for i := range count {
					m := Text(LargeBody(Pick(sizes, 10, 10, 10, 60_000, 140_000, 400_000)))
					m.Properties.GroupID, m.Properties.GroupSequence = amqp.Some(fmt.Sprint(kind, " ", style)), amqp.Some(uint32(i))
					l.Send(m, options...)
					time.Sleep(Pick(sizes, 0, 0, 0, 20*time.Millisecond))
				}
			})
		}
	}
	senders.Wait()
	if distribution == "multicast" {
		total *= len(consumers)
	}
	arrived := func() (n int) {
		for _, in := range consumers {
			n += Locked(in.Conn, func() int { return len(in.Inbox) })
		}
		return n
	}
	for deadline := time.Now().Add(time.Minute); arrived() < total; time.Sleep(100 * time.Millisecond) {
		if time.Now().After(deadline) {
			s.Fatalf("%d of %d messages have arrived", arrived(), total)
		}
	}
	for _, in := range consumers {
		expectEachSenderInOrder(s, in.Unread())
	}
	for _, r := range routers {
		if err := r.Process.(*SimProcess).BrokenInvariants(); err != nil {
			s.Errorf("%s: %v", r.ID, err)
		}
	}
}

// expectEachSenderInOrder checks that the group-sequence rises within each group-id.
func expectEachSenderInOrder(s *Simulation, got []*Delivery) {
	s.Helper()
	latest := map[string]uint32{}
	for _, d := range got {
		sender, n := d.Message.Properties.GroupID.V, d.Message.Properties.GroupSequence.V
		if n < latest[sender] {
			s.Errorf("message %d of the %s sender has arrived after message %d", n, sender, latest[sender])
		}
		latest[sender] = max(latest[sender], n)
	}
}

// TestOtherSendersPassALargeMessage starts a large message and a small one behind it. Another sender's message to the same address then
// arrives at once (RT F60a, F66a).
func TestOtherSendersPassALargeMessage(t *testing.T) {
	t.Parallel()
	for _, path := range orderPaths {
		for _, delay := range []string{"slow first hop", "sender pauses"} {
			Simulated(t, path+"/"+delay, func(s *Simulation) {
				if delay == "slow first hop" {
					limitHop(s, 0, 200_000)
				}
				routers := startPath(s, path)
				in := routers[len(routers)-1].Connect(s).Receiver("shared")
				in.Grant(3)
				first, other := routers[0].Connect(s).Sender(Named, "shared"), routers[0].Connect(s).Sender(Named, "shared")
				first.AwaitCredit()
				large := first.Prepare(Text(LargeBody(1_000_000)))
				finish := func() {
					large.Finish()
					first.Send(Text("small"))
				}
				if delay == "slow first hop" {
					finish()
					finish = Nothing
				} else {
					large.SendUpTo(500_000)
				}
				time.Sleep(2 * time.Second)
				other.Send(Text("other"))
				if !in.Within(500*time.Millisecond, func() bool { return len(in.Inbox) > 0 }) {
					s.Error("the other sender's message waits for the large one")
				}
				finish()
				if got := Bodies(in.Receive(3)); got[0] != "other" || got[2] != "small" {
					s.Errorf("got %.10q, want other, the large message and small", got)
				}
			})
		}
	}
}
