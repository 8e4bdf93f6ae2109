package autolinks

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"qdrouter/amqp"
	"qdrouter/internal/queuelink"
	. "qdrouter/tests/internal/client"
	"qdrouter/tests/internal/standin"
	. "qdrouter/tests/internal/testbed"
)

// outages end the path to the broker at once, and return the function that restores it.
var outages = []struct {
	name  string
	ways  []way
	begin func(*network, *standin.Broker) (end func())
}{
	{"broker", ways, func(_ *network, b *standin.Broker) func() {
		b.Kill()
		return b.Start
	}},
	{"queue", ways, func(_ *network, b *standin.Broker) func() {
		b.Set(jobs, standin.Settings{Refusal: errNoQueue})
		b.DetachAll(jobs, &amqp.Error{Condition: amqp.ErrCondResourceDeleted, Description: "deleted"})
		return func() { b.Set(jobs, standin.Settings{}) }
	}},
	{"its router", remoteWays, func(n *network, _ *standin.Broker) func() { return kill(n.far) }},
	{"relay", relayedWays, func(n *network, _ *standin.Broker) func() { return kill(n.routers[1]) }},
	{"partition", remoteWays, func(n *network, _ *standin.Broker) func() { return n.CutOff(n.near) }},
}

// beforeRevocation is when the routers know of an outage, and an idle sender still has its credit.
const beforeRevocation = 50 * time.Millisecond

var errNoQueue = &amqp.Error{Condition: amqp.ErrCondNotFound, Description: "no such queue"}

func kill(r *Router) (restart func()) {
	r.Process.Kill()
	return func() { Start(r) }
}

// TestSendsInAnOutage has three messages in doubt, and sends three more during the outage (QUEUE 12.5).
func TestSendsInAnOutage(t *testing.T) {
	t.Parallel()
	const short, long = 10 * time.Second, 2 * time.Minute
	repeated, once := slices.Concat(Numbers(0, 3), Numbers(0, 6)), Numbers(0, 6)
	for name, c := range map[string]struct {
		kind            SenderKind
		inDoubt         string
		presettled      bool
		length          time.Duration
		doubtful, later amqp.Symbol // their rejections
		arrived         []string
	}{
		"named":           {Named, "resend", false, long, "", "", repeated},
		"anonymous":       {Anonymous, "resend", false, short, "", "", repeated},
		"anonymous, long": {Anonymous, "resend", false, long, queuelink.SendInDoubt, queuelink.Unavailable, Numbers(0, 3)},
		"reject":          {Named, "reject", false, short, queuelink.SendInDoubt, "", once},
		"presettled":      {Named, "resend", true, short, "", "", once},
	} {
		for _, o := range outages {
			forWays(t, name+"/"+o.name, o.ways, func(n *network) {
				b := n.startWith(standin.Settings{Mute: true}, Attributes{"inDoubt": c.inDoubt})
				l, settling := n.sender(c.kind), func(d *Delivery) { d.Presettled = c.presettled }
				doubtful := send(l, 0, 3, settling)
				b.Set(jobs, standin.Settings{})
				end := o.begin(n, b)
				time.Sleep(beforeRevocation)
				later := send(l, 3, 6, settling)
				time.Sleep(c.length)
				end()
				converge()
				check := func(sent []*Delivery, rejection amqp.Symbol) {
					if rejection != "" {
						n.expectRejected(sent, rejection)
					} else if !c.presettled {
						n.expectAccepted(sent)
					}
				}
				check(doubtful, c.doubtful)
				check(later, c.later)
				l.Put(Text("last"))
				n.expect("arrived", b.Stats(jobs).Arrived, slices.Concat(c.arrived, []string{"last"}))
			})
		}
	}
}

func TestMessageIsRepeatedThreeTimes(t *testing.T) {
	everyWay(t, func(n *network) {
		b := n.startWith(standin.Settings{Mute: true}, nil)
		sent := send(n.sender(Named), 0, 1)
		for range 5 {
			b.Kill()
			b.Start()
			converge()
		}
		n.expectRejected(sent, queuelink.SendInDoubt)
		n.expect("arrivals", len(b.Stats(jobs).Arrived), 4)
	})
}

// TestConsumersInAnOutage also checks that the recovery fetches no message for the waypoint (QUEUE 12.2, 12.4).
func TestConsumersInAnOutage(t *testing.T) {
	t.Parallel()
	for _, o := range outages {
		for _, length := range []time.Duration{0, 2 * time.Minute} {
			forWays(t, fmt.Sprint(o.name, "/", length), o.ways, func(n *network) {
				b := n.startWith(standin.Settings{}, nil)
				b.Put(jobs, Numbered(10)...)
				l := n.receiver()
				held := l.Fetch("0")
				end := o.begin(n, b)
				time.Sleep(length)
				Accept(held)
				late := n.receiver(WithSelector("n >= 5"))
				late.ExpectOnly()
				end()
				converge()
				l.Fetch("0")
				late.Fetch("5")
				n.expect("returns and held", []int{b.Stats(jobs).Returns, b.Stats(jobs).Held}, []int{1, 2})
			})
		}
	}
}

func TestCrashUnderTrafficLosesNothing(t *testing.T) {
	t.Parallel()
	for _, o := range outages {
		for _, kind := range SenderKinds {
			forWays(t, o.name+"/"+string(kind), o.ways, func(n *network) {
				b := n.startWith(standin.Settings{DeliveryLimit: 1}, nil)
				x := n.startTraffic(kind, time.Millisecond)
				end := o.begin(n, b)
				time.Sleep(100 * time.Millisecond)
				end()
				x.finish()
			})
		}
	}
}

func TestPlannedStopRepeatsNothing(t *testing.T) {
	t.Parallel()
	for at, ways := range [][]way{remoteWays, relayedWays} {
		for _, kind := range SenderKinds {
			forWays(t, fmt.Sprint("router ", at, "/", kind), ways, func(n *network) {
				b := n.startWith(standin.Settings{}, nil)
				x := n.startTraffic(kind, time.Millisecond)
				n.routers[at].Process.Terminate(n)
				x.stop()
				time.Sleep(10 * time.Second)
				Start(n.routers[at])
				n.expect("repeats", x.finish(), 0)
				n.expect("arrivals", len(b.Stats(jobs).Arrived), len(x.sent))
				n.expect("returns", b.Stats(jobs).Returns, 0)
			})
		}
	}
}

// TestStopOfTheClientsRouter checks that it passes on the presettled messages that it has taken, and blames no consumer.
func TestStopOfTheClientsRouter(t *testing.T) {
	everyWay(t, func(n *network) {
		b := n.startWith(standin.Settings{}, nil)
		b.Put(jobs, Text("held"))
		n.receiver().Fetch("held")
		l := n.sender(Anonymous)
		SendPresettled(l, 200)
		l.Conn.Close()
		n.near.Process.Terminate(n)
		rest()
		n.expect("ready and failures", []int{len(b.Stats(jobs).Ready), b.Stats(jobs).Failures}, []int{201, 0})
	})
}

// TestTakeover gives another router the autolinks of one that has died (RT A22).
func TestTakeover(t *testing.T) {
	t.Parallel()
	forWays(t, "", remoteWays, func(n *network) {
		heir := n.addRouter("H", n.routers[1])
		b := n.startWith(standin.Settings{DeliveryLimit: 1}, nil)
		x := n.startTraffic(Named, 50*time.Millisecond)
		n.far.Process.Kill()
		converge()
		heir.LinkTo(b, jobs, nil)
		heir.Reload()
		x.finish()
	})
}

func TestClientsWaitWhileTheQueueRefuses(t *testing.T) {
	everyWay(t, func(n *network) {
		b := n.startWith(standin.Settings{}, nil)
		b.Set(jobs, standin.Settings{Refusal: errNoQueue})
		var sent []*Delivery
		for i := range 10 {
			sent = append(sent, send(n.sender(SenderKinds[i%2]), i, i+1)...)
		}
		n.far.Agent(n).Await("router.config.autoLink", "X.out", Attributes{"operStatus": "failed", "lastError": "no such queue"})
		before := b.Stats(jobs).Attaches
		time.Sleep(10 * time.Second)
		if attempts := b.Stats(jobs).Attaches - before; attempts > 11 {
			n.Errorf("%d attaches in 10 s, want one each second", attempts)
		}
		b.Set(jobs, standin.Settings{})
		n.expectAccepted(sent)
		n.expectSharing("X.out", nil)
	})
}

// TestModeQueueWaitsFromTheStart has a broker that starts after its router (QUEUE 12.2).
func TestModeQueueWaitsFromTheStart(t *testing.T) {
	everyWay(t, func(n *network) {
		b := n.addBroker("X", n.far, standin.Settings{}, Attributes{"mode": "queue"})
		b.Kill()
		n.start()
		sent := send(n.sender(Anonymous), 0, 3)
		b.Start()
		n.expectAccepted(sent)
	})
}

// TestCapabilityQueueWaitsFromTheStart also checks that the wait does not recur at a broker without private links (QUEUE 12.2).
func TestCapabilityQueueWaitsFromTheStart(t *testing.T) {
	t.Parallel()
	for _, product := range []string{standin.Artemis, "other"} {
		forWays(t, product, phasedWays, func(n *network) {
			b := n.ExternalBroker(standin.Options{Name: "X", Product: product})
			n.far.LinkTo(b, jobs, Attributes{"capability": "queue"})
			b.Kill()
			n.start()
			named, anonymous := send(n.sender(Named), 0, 3), send(n.sender(Anonymous), 3, 6)
			b.Start()
			n.expectAccepted(named)
			if product == standin.Artemis {
				n.expectAccepted(anonymous)
				return
			}
			n.expectRejected(anonymous, queuelink.Unavailable)
			b.Kill()
			converge()
			n.sender(Anonymous).Send(Number(6)).ExpectOutcome(amqp.CodeReleased)
		})
	}
}

// TestDeclarationYieldsToASharedAutoLink restarts the broker's router without the autolinks (QUEUE 12.2).
func TestDeclarationYieldsToASharedAutoLink(t *testing.T) {
	t.Parallel()
	forWays(t, "", remoteWays, func(n *network) {
		before := slices.Clone(n.far.Sections)
		n.startWith(standin.Settings{}, nil)
		n.far.Sections = before
		kill(n.far)()
		time.Sleep(90 * time.Second)
		n.addBroker("Y", n.far, standin.Settings{}, Attributes{"mode": "shared"})
		n.far.Reload()
		converge()
		n.sender(Anonymous).Put(Number(0))
		n.receiver().Fetch("0")
	})
}

func TestLargeMessages(t *testing.T) {
	everyWay(t, func(n *network) {
		const limit = 300_000
		b := n.startWith(standin.Settings{MaxMessageSize: limit}, nil)
		l, body := n.sender(Named), LargeBody(200_000)
		n.expect("max-message-size", l.Answer.MaxMessageSize.V, limit)
		d := l.Prepare(Durable(body))
		d.SendUpTo(150_000)
		rest()
		b.Kill()
		b.Start()
		d.Finish()
		d.ExpectOutcome(amqp.CodeAccepted)
		anonymous := n.sender(Anonymous)
		n.expectRejected([]*Delivery{anonymous.Send(Durable(LargeBody(limit)))}, amqp.ErrCondMessageSizeExceeded)
		anonymous.Put(Text("short"))
		n.receiver().ExpectOnly(body, "short")
	})
}

// TestPlannedStopWithAWorker has a backlog, a consumer that holds messages, and a second path.
func TestPlannedStopWithAWorker(t *testing.T) {
	t.Parallel()
	forWays(t, "", []way{ways[3], ways[4], ways[6], ways[7]}, func(n *network) {
		b, detour := n.addBroker("X", n.far, standin.Settings{}, nil), n.addRouter("D", n.far)
		n.near.Join(detour)
		Start(n.routers[:3]...)
		converge()
		b.Put(jobs, Numbered(300)...)
		l := n.receiver()
		Start(detour)
		converge()
		time.AfterFunc(time.Second, func() { n.routers[1].Process.Terminate(n) })
		for _, body := range Numbers(0, 300) {
			l.Replenish(10)
			d := l.Expect(body)[0]
			time.Sleep(20 * time.Millisecond)
			Accept(d)
		}
		n.expect("returns", b.Stats(jobs).Returns, 0)
	})
}

// TestBrowseIsWholeOrFails drains while a router stops. An empty drain would mean the end of the queue.
func TestBrowseIsWholeOrFails(t *testing.T) {
	t.Parallel()
	forWays(t, "", remoteWays, func(n *network) {
		n.startWith(standin.Settings{}, nil).Put(jobs, Numbered(2)...)
		l := n.receiver(Browsing)
		Accept(l.Drain(1)...)
		go n.far.Process.Terminate(n)
		time.Sleep(200 * time.Millisecond)
		l.Conn.Do(func() { l.WriteFlow(1, true) })
		l.ExpectFailure(queuelink.Unavailable)
		n.expect("credit and messages", Locked(l.Conn, l.Credit)+len(l.Unread()), 1)
	})
}

func TestMessagesOutlastTheirSender(t *testing.T) {
	t.Parallel()
	for _, kind := range SenderKinds {
		forWays(t, string(kind), ways, func(n *network) {
			b := n.startWith(standin.Settings{Mute: true}, nil)
			l := n.sender(kind)
			send(l, 0, 1, Presettled)
			b.Kill()
			time.Sleep(beforeRevocation)
			n.expect("dropped", n.near.Query(n, "router", "droppedPresettledDeliveries")[0]["droppedPresettledDeliveries"], 1)
			send(l, 1, 5, Presettled)
			l.Conn.Close()
			b.Set(jobs, standin.Settings{})
			b.Start()
			converge()
			n.expect("arrived", b.Stats(jobs).Arrived, Numbers(0, 5))
			n.expectPrivateLinks("X.out", 0)
		})
	}
}

func TestSendsOutlastARestartOfTheRouterInAnOutage(t *testing.T) {
	t.Parallel()
	forWays(t, "", remoteWays, func(n *network) {
		b, l := n.startWith(standin.Settings{}, nil), n.sender(Named)
		l.AwaitCredit()
		b.Kill()
		sent := send(l, 0, 5)
		kill(n.far)()
		time.Sleep(20 * time.Minute)
		b.Start()
		n.expectAccepted(sent)
	})
}

func TestOutageLeavesAnAnonymousSenderItsOtherAddresses(t *testing.T) {
	t.Parallel()
	for _, presettled := range []bool{false, true} {
		forWays(t, fmt.Sprint("presettled ", presettled), ways, func(n *network) {
			b, l := n.startWith(standin.Settings{}, nil), n.sender(Anonymous)
			l.Put(Number(0))
			b.Kill()
			rest()
			send(l, 1, 1000, func(d *Delivery) { d.Presettled = presettled })
			n.expect("credit in the outage", Locked(l.Conn, l.Credit), 250)
			b.Start()
			converge()
			n.expect("arrived", b.Stats(jobs).Arrived, Numbers(0, 1000))
			n.expect("credit after it", Locked(l.Conn, l.Credit), 250)
		})
	}
}

func TestAnonymousMessagesWaitWithinAShareOfMemory(t *testing.T) {
	t.Parallel()
	forWays(t, "", ways[:1], func(n *network) {
		b, l := n.startWith(standin.Settings{}, nil), n.sender(Anonymous)
		b.Kill()
		rest()
		var sent []*Delivery
		for range 1000 {
			sent = append(sent, l.Send(Text(LargeBody(60_000))))
			time.Sleep(time.Millisecond)
		}
		n.expectRejected(sent[990:], queuelink.Unavailable)
		for range 10 {
			l.Send(Text(LargeBody(60_000)), Presettled)
		}
		l.Send(Text("presettled"), Presettled)
		rest()
		b.Start()
		n.expectAccepted(sent[:10])
		converge()
		n.expect("the last has arrived", slices.Contains(b.Stats(jobs).Arrived, "presettled"), true)
	})
}

// TestPausedSenderContinuesWhenMemoryIsFree fills a session's share with messages for a second broker, which then returns (QUEUE 12.5).
func TestPausedSenderContinuesWhenMemoryIsFree(t *testing.T) {
	t.Parallel()
	const other = jobs + ".other"
	for name, unsettled := range map[string]int{"all presettled": 0, "behind a message with a deadline": 1} {
		forWays(t, name, ways[:1], func(n *network) {
			n.near.Settings = Attributes{"messageMemory": "32M"}
			y := n.ExternalBroker(standin.Options{Name: "Y", Product: standin.Artemis})
			n.far.LinkTo(y, other, nil)
			x, s := n.startWith(standin.Settings{}, nil), n.near.Connect(n)
			l, filler := s.Sender(Anonymous, jobs), s.Sender(Anonymous, other)
			x.Kill()
			y.Kill()
			rest()
			send(l, 0, unsettled)
			for range 20 {
				filler.Send(Text(LargeBody(60_000)), Presettled)
			}
			rest()
			send(l, unsettled, unsettled+250, Presettled)
			n.expect("credit without memory", Locked(l.Conn, l.Credit), 0)
			y.Start()
			converge()
			n.expect("credit with memory", Locked(l.Conn, l.Credit), 250)
			x.Start()
			converge()
			n.expect("arrived", x.Stats(jobs).Arrived, Numbers(0, unsettled+250))
			n.expect("credit after the outage", Locked(l.Conn, l.Credit), 250)
		})
	}
}
