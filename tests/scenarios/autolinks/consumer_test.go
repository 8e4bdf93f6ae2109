package autolinks

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"qdrouter/amqp"
	"qdrouter/internal/queuelink"
	. "qdrouter/tests/internal/client"
	"qdrouter/tests/internal/simnet"
	"qdrouter/tests/internal/standin"
	. "qdrouter/tests/internal/testbed"
)

// TestWorkersUseNoAttemptsOfOthers lets each worker take one message from a queue with a delivery limit.
func TestWorkersUseNoAttemptsOfOthers(t *testing.T) {
	everyWay(t, func(n *network) {
		b := n.startWith(standin.Settings{DeliveryLimit: 3}, nil)
		n.sender(Named).Put(Numbered(20)...)
		for _, body := range Numbers(0, 6) {
			worker := n.receiver()
			Accept(worker.Fetch(body))
			worker.Conn.Close()
			rest()
		}
		n.expect("left", b.Stats(jobs).Ready, Numbers(6, 20))
		n.expect("returns", b.Stats(jobs).Returns, 0)
	})
}

func TestNoMessageWaitsBehindABusyWorker(t *testing.T) {
	everyWay(t, func(n *network) {
		b := n.startWith(standin.Settings{Lock: 2 * time.Second}, nil)
		b.Put(jobs, Numbered(60)...)
		worker := n.receiver()
		for _, body := range Numbers(0, 40) {
			d := worker.Fetch(body)
			time.Sleep(100 * time.Millisecond)
			Accept(d)
		}
		worker.Fetch("40")
		n.receiver().ExpectOnly(Numbers(41, 60)...)
		n.expect("returns", b.Stats(jobs).Returns, 0)
	})
}

// TestOutcomesReachTheBroker ends a delivery in each way (QUEUE 12.5).
func TestOutcomesReachTheBroker(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		end                      func(*Delivery)
		ready, failures, dropped int
	}{
		"accepted":         {func(d *Delivery) { Accept(d) }, 0, 0, 0},
		"accepted, detach": {func(d *Delivery) { d.Link.Conn.Batch(func() { Accept(d); d.Link.SendDetach() }) }, 0, 0, 0},
		"released":         {Release, 1, 0, 0},
		"modified":         {func(d *Delivery) { d.Settle(StateModified) }, 1, 0, 0},
		"failed":           {FailDelivery, 1, 1, 0},
		"rejected":         {func(d *Delivery) { d.Settle(StateRejected) }, 0, 0, 1},
		"detach":           {func(d *Delivery) { d.Link.Detach() }, 1, 0, 0},
		"close":            {func(d *Delivery) { d.Link.Conn.Close() }, 1, 0, 0},
		"crash":            {func(d *Delivery) { d.Link.Conn.Cut() }, 1, 1, 0},
		"crash with credit": {func(d *Delivery) {
			(&Receiver{Link: d.Link}).Grant(10)
			rest()
			d.Link.Conn.Cut()
		}, 1, 1, 0},
	} {
		forWays(t, name, ways, func(n *network) {
			b := n.startWith(standin.Settings{}, nil)
			b.Put(jobs, Number(0))
			c.end(n.receiver().Fetch("0"))
			rest()
			s := b.Stats(jobs)
			n.expect("ready, failures, dropped, returns, held", []int{len(s.Ready), s.Failures, len(s.Dropped), s.Returns, s.Held},
				[]int{c.ready, c.failures, c.dropped, c.ready + c.dropped, 0})
		})
	}
}

func TestSettleModes(t *testing.T) {
	everyWay(t, func(n *network) {
		n.far.Sections = append(n.far.Sections, Section("linkRoute", Attributes{"prefix": "routed", "direction": "out", "connection": "X"}))
		b := n.startWith(standin.Settings{}, nil)
		for _, address := range []string{jobs, "routed"} {
			for _, modes := range [][]uint8{{0, 0}, {0, 1}, {1, 0}} {
				b.Put(address, Number(0))
				l := n.near.Connect(n).Receiver(address, WithSenderSettleMode(modes[0]), WithReceiverSettleMode(modes[1]))
				n.expect("the modes of "+address, []uint8{l.Answer.SndSettleMode.V, l.Answer.RcvSettleMode.V}, modes)
				d := l.Fetch("0")
				n.expect("presettled", d.SettledByPeer(), modes[0] == amqp.SndSettleModeSettled)
				if modes[1] == amqp.RcvSettleModeSecond {
					d.Update(amqp.StateAccepted)
					d.AwaitSettlement()
				} else if !d.SettledByPeer() {
					Accept(d)
				}
				l.Conn.Close()
				rest()
				n.expect("returns", b.Stats(address).Returns, 0)
			}
		}
	})
}

func TestSelectorsAndBrowsers(t *testing.T) {
	everyWay(t, func(n *network) {
		b := n.startWith(standin.Settings{}, nil)
		b.Put(jobs, Numbered(4)...)
		browser, selective := n.receiver(Browsing), n.receiver(WithSelector("n >= 2"))
		Accept(browser.ExpectOnly(Numbers(0, 4)...)...)
		Accept(selective.ExpectOnly("2", "3")...)
		n.receiver(WithSelector("m = 1")).ExpectRefusalWith(amqp.ErrCondInvalidField, "invalid selector")
		n.expectSharing("X.in", nil)

		b.Kill()
		browser.ExpectFailure(queuelink.Unavailable)
		b.Start()
		b.Put(jobs, Number(4))
		Accept(selective.Fetch("4"))

		b.Set(jobs, standin.Settings{IgnoresSource: true})
		n.receiver(Browsing).ExpectRefusalWith(amqp.ErrCondNotImplemented, "browsing")
		n.receiver(WithSelector("n >= 2")).ExpectRefusalWith(amqp.ErrCondNotImplemented, "a selector")
		n.expect("left", b.Stats(jobs).Ready, Numbers(0, 2))
		n.expect("returns", b.Stats(jobs).Returns, 0)
	})
}

func TestConsumerLimit(t *testing.T) {
	t.Parallel()
	for _, limit := range []int{1, 2} {
		forWays(t, fmt.Sprint("auto/", limit), ways, func(n *network) {
			b := n.startWith(standin.Settings{MaxConsumers: limit}, nil)
			consumers := []*Receiver{n.receiver(), n.receiver(), n.receiver()}
			for _, l := range consumers {
				l.AcceptAll()
			}
			converge()
			b.Put(jobs, Numbered(30)...)
			for _, l := range consumers {
				l.Receive(1)
			}
			n.expectSharing("X.in", "limit")
			n.expectSharing("X.out", nil)
		})
		forWays(t, fmt.Sprint("queue/", limit), ways, func(n *network) {
			b := n.startWith(standin.Settings{MaxConsumers: limit}, Attributes{"mode": "queue"})
			b.Put(jobs, Numbered(3)...)
			for _, body := range Numbers(0, limit) {
				n.receiver().Fetch(body)
			}
			n.receiver().ExpectFailure(amqp.ErrCondResourceLimitExceeded)
		})
	}
}

// TestSingleActiveConsumer checks that the shared link takes no client's place (QUEUE 12.4).
func TestSingleActiveConsumer(t *testing.T) {
	everyWay(t, func(n *network) {
		b := n.ExternalBroker(standin.Options{Name: "X", Product: standin.RabbitMQ, Defaults: standin.Settings{SingleActive: true}})
		n.far.LinkTo(b, jobs, nil)
		n.start()
		n.expectSharing("X.in", nil)
		n.receiver(Browsing).ExpectRefusalWith(amqp.ErrCondNotImplemented, "browsing")
		b.Put(jobs, Numbered(3)...)
		first, second := n.receiver(), n.receiver()
		second.ExpectOnly()
		Accept(first.Fetch("0"))
		first.Detach()
		Accept(second.Fetch("1"))
		rest()
		b.Kill()
		b.Start()
		second.Fetch("2")
	})
}

// TestSlowConsumerReturnsNothing has so many bytes waiting at the client's router that it stops the relays.
func TestSlowConsumerReturnsNothing(t *testing.T) {
	everyWay(t, func(n *network) {
		b := n.startWith(standin.Settings{}, nil)
		b.Put(jobs, slices.Repeat([]*amqp.Message{Text(LargeBody(50_000))}, 100)...)
		l := n.receiver()
		resume := n.Network.Block(func(_, to string) bool { return to == ClientHost })
		l.AcceptAll()
		time.Sleep(10 * time.Second)
		resume()
		l.Receive(100)
		n.expect("returns", b.Stats(jobs).Returns, 0)
	})
}

func TestConsumerLimitEndsWithItsConsumers(t *testing.T) {
	everyWay(t, func(n *network) {
		b, s := n.startWith(standin.Settings{MaxConsumers: 3}, nil), n.near.Connect(n)
		for range 3 {
			s.Receiver(jobs)
		}
		converge()
		n.expectPrivateLinks("X.in", 3)
		s.Receiver(jobs)
		converge()
		n.expectSharing("X.in", "limit")
		s.Conn.Close()
		converge()
		n.expectNoPrefetch(b)
	})
}

func TestSurplusReturnsInTheEnd(t *testing.T) {
	everyWay(t, func(n *network) {
		b, l := n.startWith(standin.Settings{}, nil), n.receiver()
		l.Grant(10)
		rest()
		resume := n.Network.Block(simnet.Around(b.Name))
		b.Put(jobs, Numbered(10)...)
		l.Conn.Do(func() { l.WriteFlow(0, false) })
		rest()
		resume()
		time.Sleep(40 * time.Second)
		n.receiver().ExpectOnly(Numbers(0, 10)...)
	})
}
