package autolinks

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"qdrouter/amqp"
	. "qdrouter/tests/internal/client"
	"qdrouter/tests/internal/simnet"
	"qdrouter/tests/internal/standin"
)

// This file tests QUEUE 12.6.

// startShards starts the network with two brokers at the same router.
func (n *network) startShards(first standin.Settings) (x, y *standin.Broker) {
	y = n.addBroker("Y", n.far, standin.Settings{}, nil)
	return n.startWith(first, nil), y
}

func TestSendsAreSplitEvenly(t *testing.T) {
	t.Parallel()
	for _, kind := range SenderKinds {
		for name, put := range map[string]func(*Sender){
			"burst": func(l *Sender) { l.PutInOneWrite(10) },
			"singly": func(l *Sender) {
				for _, m := range Numbered(10) {
					l.Put(m)
				}
			},
		} {
			forWays(t, name+"/"+string(kind), ways, func(n *network) {
				x, y := n.startShards(standin.Settings{})
				l := n.sender(kind)
				l.AwaitCredit()
				if kind == Anonymous { // its links attach at its first message, which takes the first that is up
					l.Put(Text("first"))
					n.near.ExpectQueued(jobs, "first")
				}
				put(l)
				n.expect("the shards have", []int{len(x.Stats(jobs).Ready), len(y.Stats(jobs).Ready)}, []int{5, 5})
			})
		}
	}
}

func TestSenderPassesOverAShard(t *testing.T) {
	t.Parallel()
	set := func(s standin.Settings) func(*network, *standin.Broker) {
		return func(_ *network, b *standin.Broker) { b.Set(jobs, s) }
	}
	for name, disable := range map[string]func(*network, *standin.Broker){
		"no credit": set(standin.Settings{Blocks: true}),
		"rejects":   set(standin.Settings{Outcome: StateRejected}),
		"at limit":  set(standin.Settings{Outcome: amqp.AppendRejected(nil, &amqp.Error{Condition: amqp.ErrCondResourceLimitExceeded})}),
		"unavailable": set(standin.Settings{Outcome: amqp.AppendRejected(nil, &amqp.Error{Condition: amqp.ErrCondPreconditionFailed, // as RabbitMQ 4.3 does
			Info: amqp.AppendValue(nil, amqp.Map{{Key: amqp.Symbol("reason"), Value: amqp.Symbol("unavailable")}})})}),
		"refuses": set(standin.Settings{Refusal: errNoQueue}),
		"offline": func(_ *network, b *standin.Broker) { b.Kill() },
		"paused":  func(n *network, b *standin.Broker) { n.Network.Block(simnet.Around(b.Name)) },
	} {
		for _, kind := range SenderKinds {
			forWays(t, name+"/"+string(kind), ways, func(n *network) {
				x, y := n.startShards(standin.Settings{})
				disable(n, x)
				began, l := time.Now(), n.sender(kind)
				for _, m := range Numbered(10) {
					l.Put(m)
				}
				n.expectAccepted(send(l, 10, 400))
				l.Put(Durable(LargeBody(200_000)), Durable(LargeBody(200_000)))
				n.expect("stored", len(y.Stats(jobs).Ready), 402)
				n.expectWithin(began, 5*time.Second)
			})
		}
	}
}

func (n *network) expectWithin(began time.Time, limit time.Duration) {
	n.Helper()
	if took := time.Since(began); took > limit {
		n.Errorf("it took %v, want at most %v", took, limit)
	}
}

func TestRejectionByAllShardsReachesTheSender(t *testing.T) {
	everyWay(t, func(n *network) {
		_, y := n.startShards(standin.Settings{Outcome: StateRejected})
		y.Set(jobs, standin.Settings{Outcome: StateRejected})
		l := n.sender(Named)
		for _, d := range send(l, 0, 10) {
			d.ExpectOutcome(amqp.CodeRejected)
		}
		y.Set(jobs, standin.Settings{})
		rest()
		l.Put(Numbered(10)...)
	})
}

func TestGroupsPassOverAFullShard(t *testing.T) {
	everyWay(t, func(n *network) {
		_, y := n.startShards(standin.Settings{Blocks: true})
		n.sender(Named).Put(Grouped(strings.Split("abcdefghijklmnop", "")...)...)
		n.expect("stored", len(y.Stats(jobs).Ready), 16)
	})
}

func TestSendersOfOneMessageUseBothShards(t *testing.T) {
	t.Parallel()
	for _, kind := range SenderKinds {
		forWays(t, string(kind), ways, func(n *network) {
			x, y := n.startShards(standin.Settings{})
			for _, m := range Numbered(60) {
				l := n.sender(kind)
				l.Put(m)
				l.Conn.Close()
			}
			if a, b := len(x.Stats(jobs).Ready), len(y.Stats(jobs).Ready); min(a, b) < 8 {
				n.Errorf("the shards have %d and %d", a, b)
			}
		})
	}
}

// TestSlowShardsReturnNothing has messages that take longer to arrive than a silent shard may keep its credit.
func TestSlowShardsReturnNothing(t *testing.T) {
	everyWay(t, func(n *network) {
		x, y := n.startShards(standin.Settings{})
		for _, b := range []*standin.Broker{x, y} {
			n.Network.Limit(simnet.Around(b.Name), 50_000)
			b.Put(jobs, slices.Repeat([]*amqp.Message{Text(LargeBody(300_000))}, 3)...)
		}
		l := n.receiver()
		for range 6 {
			l.Grant(1)
			got := l.Receive(1)
			time.Sleep(15 * time.Second)
			Accept(got...)
		}
		n.expect("returns", x.Stats(jobs).Returns+y.Stats(jobs).Returns, 0)
	})
}

// TestConsumerFetchesNoSurplus takes 20 messages from two shards, wherever they are.
func TestConsumerFetchesNoSurplus(t *testing.T) {
	t.Parallel()
	for name, take := range map[string]func(*Receiver, int) []*Delivery{
		"drain": (*Receiver).Drain,
		"credit": func(l *Receiver, credit int) []*Delivery {
			l.Grant(credit)
			return l.Receive(credit)
		},
	} {
		for _, credit := range []int{1, 2, 5} {
			forWays(t, fmt.Sprint(name, " ", credit), ways, func(n *network) {
				x, y := n.startShards(standin.Settings{})
				l := n.receiver()
				for _, inX := range []int{0, 20, 10, 1, 0} {
					x.Put(jobs, Numbered(inX)...)
					y.Put(jobs, Numbered(20-inX)...)
					for range 20 / credit {
						began, got := time.Now(), take(l, credit)
						n.expectWithin(began, time.Second/2)
						time.Sleep(100 * time.Millisecond)
						n.expect("received and held", []int{len(got), x.Stats(jobs).Held + y.Stats(jobs).Held}, []int{credit, credit})
						Accept(got...)
					}
					l.Check(l.Drain(credit), nil)
				}
				n.expect("returns", x.Stats(jobs).Returns+y.Stats(jobs).Returns, 0)
			})
		}
	}
}

func TestWaitingConsumerFindsEachShard(t *testing.T) {
	everyWay(t, func(n *network) {
		x, y := n.startShards(standin.Settings{})
		l := n.receiver()
		for _, credit := range []int{1, 2, 9} {
			for _, b := range []*standin.Broker{x, x, y, y} {
				l.Grant(credit)
				rest()
				began := time.Now()
				b.Put(jobs, Numbered(credit)...)
				Accept(l.Receive(credit)...)
				n.expectWithin(began, time.Second/2)
			}
		}
	})
}

// TestShardJoinsAConsumer checks that credit moves to a new shard by a drain.
func TestShardJoinsAConsumer(t *testing.T) {
	everyWay(t, func(n *network) {
		x, y := n.startShards(standin.Settings{})
		l := n.receiver()
		for _, b := range []*standin.Broker{x, y, x} {
			l.Grant(3)
			b.Kill()
			rest()
			b.Put(jobs, Numbered(3)...)
			b.Start()
			Accept(l.Receive(3)...)
			rest()
		}
		n.expect("returns", x.Stats(jobs).Returns+y.Stats(jobs).Returns, 0)
	})
}

func TestPausedShardKeepsNoCredit(t *testing.T) {
	t.Parallel()
	for _, credit := range []int{1, 10} {
		forWays(t, fmt.Sprint(credit), ways, func(n *network) {
			x, y := n.startShards(standin.Settings{})
			l := n.receiver()
			l.Grant(credit)
			rest()
			began, resume := time.Now(), n.Network.Block(simnet.Around(x.Name))
			rest()
			y.Put(jobs, Numbered(30)...)
			for range 30 / credit {
				Accept(l.Receive(credit)...)
				l.Grant(credit)
			}
			l.Check(l.Drain(credit), nil)
			n.expectWithin(began, 6*time.Second)
			resume()
			rest()
			x.Put(jobs, Number(0))
			l.Fetch("0")
		})
	}
}

func TestBrowserSeesEachQueueOnce(t *testing.T) {
	t.Parallel()
	forWays(t, "", remoteWays, func(n *network) {
		y := n.addBroker("Y", n.far, standin.Settings{}, nil)
		n.routers[1].LinkTo(y, jobs, nil)
		n.startWith(standin.Settings{}, nil).Put(jobs, Number(2))
		y.Put(jobs, Numbered(2)...)
		n.expect("browsed", sorted(Bodies(n.receiver(Browsing).Drain(10))), Numbers(0, 3))
	})
}

// TestShardIsEmptiedAndRemoved deletes one shard's autolinks under traffic, as an operator does to move a queue.
func TestShardIsEmptiedAndRemoved(t *testing.T) {
	everyWay(t, func(n *network) {
		n.startShards(standin.Settings{})
		x := n.startTraffic(Named, time.Millisecond)
		for _, name := range []string{"X.out", "X.in"} {
			n.far.Agent(n).Must("DELETE", "router.config.autoLink", name, nil)
			time.Sleep(200 * time.Millisecond)
		}
		x.finish() // the messages in flight are in doubt, and may be repeated
	})
}

func TestShardsUnderTraffic(t *testing.T) {
	everyWay(t, func(n *network) {
		x, y := n.startShards(standin.Settings{})
		y.Kill()
		x.Put(jobs, Numbered(200)...)
		y.Put(jobs, Numbered(200)...)
		l := n.receiver()
		time.AfterFunc(time.Second, y.Start)
		for range 400 {
			l.Replenish(10)
			Accept(l.Receive(1)...)
			time.Sleep(50 * time.Millisecond)
			if a, b := x.Stats(jobs), y.Stats(jobs); a.Held+b.Held > 10 || a.Returns+b.Returns > 0 {
				n.Fatalf("the shards have %d messages out for a prefetch of 10, and %d have returned", a.Held+b.Held, a.Returns+b.Returns)
			}
		}
	})
}
