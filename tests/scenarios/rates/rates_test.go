package rates

import (
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"qdrouter/amqp"
	"qdrouter/internal/testkit/rawpeer"
	. "qdrouter/tests/internal/client"
	. "qdrouter/tests/internal/testbed"
)

// A limitedRouter has the queue "q", and a listener whose users have rate limits.
type limitedRouter struct {
	*Router
	sim  *Simulation
	port int
	far  *Router // see startFor
}

func newLimitedRouter(t *Simulation, role, limits string) *limitedRouter {
	r := Interior(t, "R", append(LimitedPolicy(limits), QueueSection("q"))...)
	r.WithUsers("limited")
	return &limitedRouter{Router: r, sim: t, port: r.Listen(Attributes{"role": role, "policyVhost": "limited"})}
}

func (r *limitedRouter) login(user string) *Session {
	return LoginAs(r.sim, r.port, user, fmt.Sprint(user, Connections.Add(1))).Session()
}

func (r *limitedRouter) setLimits(limits string) {
	copy(r.Sections, LimitedPolicy(limits))
	r.Reload()
}

// countFor repeats each step on a goroutine of its own, and returns how many have ended within the period.
func countFor(period time.Duration, steps ...func()) int {
	var count atomic.Int64
	var running sync.WaitGroup
	end := time.Now().Add(period)
	for _, step := range steps {
		running.Go(func() {
			for step(); time.Now().Before(end); step() {
				count.Add(1)
			}
		})
	}
	running.Wait()
	return int(count.Load())
}

func sendingOn(l *Sender, m *amqp.Message, options ...SendOption) func() {
	return func() { l.Send(m, options...) }
}

// SEC 9.1, 9.2: however a user sends, it gets its rate, and all its messages are stored.
func TestSenderGetsItsRate(t *testing.T) {
	t.Parallel()
	m := Text(strings.Repeat("x", 1000))
	for name, steps := range map[string]func(*limitedRouter) []func(){
		"pipelined": func(r *limitedRouter) []func() { return []func(){sendingOn(r.login("alice").Sender(Named, "q"), m)} },
		"presettled": func(r *limitedRouter) []func() {
			return []func(){sendingOn(r.login("alice").Sender(Anonymous, "q"), m, Presettled)}
		},
		"many links": func(r *limitedRouter) (steps []func()) {
			for range 4 {
				s := r.login("alice")
				for range 5 {
					s.Sender(Named, "q") // stays idle
					steps = append(steps, sendingOn(s.Sender(Named, "q"), m))
				}
			}
			return steps
		},
		"a connection for each message": func(r *limitedRouter) []func() {
			return []func(){func() {
				s := r.login("alice")
				s.Sender(Named, "q").Put(m)
				s.Conn.Close()
			}}
		},
		"transacted": func(r *limitedRouter) []func() {
			s := r.login("alice")
			c, l := s.Controller(), s.Sender(Named, "q")
			return []func(){func() {
				x := c.Declare()
				x.Post(l, m)
				x.Commit()
			}}
		},
	} {
		for unit, limit := range map[string]string{"messages": `"maxMessagesPerSecond": 20`, "bytes": fmt.Sprint(`"maxBytesPerSecond": `, 20*len(m.Append(nil)))} {
			ForBothRoles(t, name+"/"+unit, func(t *Simulation, role string) {
				r := newLimitedRouter(t, role, limit)
				Start(r.Router)
				all := steps(r)
				sent := countFor(time.Minute, all...)
				ExpectNear(t, "messages in a minute", sent, 20*60)
				r.Agent(t).Await("queue", "q", Attributes{"msgDepth": sent + len(all)})
			})
		}
	}
}

// SEC 9.2: the credit is sufficient for a distant sender.
func TestDistantSenderGetsItsRate(t *testing.T) {
	t.Parallel()
	Simulate(t, 100*time.Millisecond, func(t *Simulation) {
		r := newLimitedRouter(t, "normal", `"maxMessagesPerSecond": 200`)
		Start(r.Router)
		ExpectNear(t, "messages in a minute", countFor(time.Minute, sendingOn(r.login("alice").Sender(Named, "q"), Text(""))), 200*60)
	})
}

// SEC 9.1, 9.5: the limits apply without a queue, on a routed link, and to an edge router, which keeps its uplink.
func TestRateOnOtherPaths(t *testing.T) {
	t.Parallel()
	for _, address := range []string{"service", "routed", "q"} {
		for _, role := range []string{"normal", "edge"} {
			Simulated(t, address+"/"+role, func(t *Simulation) {
				r, far, site := newLimitedRouter(t, role, `"maxMessagesPerSecond": 20`), Standalone(t), Edge(t, "E")
				r.Sections = append(r.Sections, Section("connector", Attributes{"name": "far", "port": far.Clients, "role": "route-container"}),
					Section("linkRoute", Attributes{"prefix": "routed", "direction": "in", "connection": "far"}))
				Start(far, r.Router)
				port, at := r.port, r.Router
				if role == "edge" {
					site.ConnectTo(r.port)
					Start(site)
					port = site.Clients
				}
				if address == "routed" {
					at = far
				}
				consumer := at.Connect(t).Receiver(address)
				consumer.AcceptAll()
				time.Sleep(10 * time.Second)
				l := Dial(t, port).Session().Sender(Named, address)
				l.Conn.Patience = time.Minute
				var sent []*Delivery
				countFor(time.Minute, func() { sent = append(sent, l.Send(Text(""))) })
				ExpectNear(t, "messages in a minute", len(consumer.Unread()), 20*60)
				for _, d := range sent {
					d.ExpectOutcome(amqp.CodeAccepted)
				}
			})
		}
	}
}

// SEC 9.2: a user below its limits has credit for a burst, which some libraries send before they close without checking for credit.
func TestIdleSenderHasCredit(t *testing.T) {
	t.Parallel()
	ForBothRoles(t, "new and after a debt", func(t *Simulation, role string) {
		r := newLimitedRouter(t, role, `"maxMessagesPerSecond": 100`)
		Start(r.Router)
		l := r.login("alice").Sender(Named, "q")
		for range 2 {
			if l.AwaitCredit(); Locked(l.Conn, l.Credit) < 98 {
				t.Errorf("credit %d, want that of a second", Locked(l.Conn, l.Credit))
			}
			l.Put(Numbered(300)...)
			time.Sleep(2 * time.Second)
		}
	})
}

// SEC 9.6: senders that have no credit while the limit changes get some later, however small their share.
func TestRateChangesWhileSendersWait(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		r := newLimitedRouter(t, "normal", `"maxMessagesPerSecond": 5`)
		Start(r.Router)
		s := r.login("alice")
		var senders []*Sender
		for range 10 {
			senders = append(senders, s.Sender(Named, "service"))
		}
		r.setLimits(`"maxMessagesPerSecond": 8`)
		time.Sleep(5 * time.Second)
		r.Connect(t).Receiver("service").AcceptAll()
		for _, l := range senders {
			l.Put(Text(""))
		}
	})
}

// SEC 9.2: credit is honoured at once and paid for afterwards. Sending without it is no way around the limits.
func TestBurstsArePaidFor(t *testing.T) {
	t.Parallel()
	ForBothRoles(t, "larger messages", func(t *Simulation, role string) {
		r := newLimitedRouter(t, role, `"maxBytesPerSecond": 100000`)
		Start(r.Router)
		l, large := r.login("alice").Sender(Named, "q"), Text(LargeBody(10000))
		l.Put(Numbered(100)...)
		began := time.Now()
		for range 100 {
			l.Send(large, Presettled)
		}
		if l.Put(large); time.Since(began) > time.Second {
			t.Errorf("messages with credit have waited for %v", time.Since(began))
		}
		ExpectNear(t, "large messages in a minute", 101+countFor(time.Minute, func() { l.Put(large) }), 10*60)
	})
	ForBothRoles(t, "no credit", func(t *Simulation, role string) {
		r := newLimitedRouter(t, role, `"maxMessagesPerSecond": 2`)
		Start(r.Router)
		for range 5 {
			l := r.login("alice").Sender(Named, "q")
			time.Sleep(time.Second)
			l.Conn.Do(func() {
				l.Limit += 200
				for d := l.Prepare(Text("")); d.TryWriteTransfer(&amqp.Transfer{}, d.Payload); {
					d = l.Prepare(Text(""))
				}
			})
			l.Conn.Await("the detach", func() bool { return strings.Contains(fmt.Sprint(l.Lost()), "transfer-limit-exceeded") })
		}
		r.Agent(t).Await("queue", "q", Attributes{"msgDepth": AtMost(65)})
	})
}

// SEC 9.3, 9.5: a link whose messages reach consumers cannot pass for an exempt one.
func TestExemptionsCannotBeClaimed(t *testing.T) {
	t.Parallel()
	Simulated(t, "answer to an autolink", func(t *Simulation) {
		r := newLimitedRouter(t, "route-container", `"maxMessagesPerSecond": 2`)
		r.Sections = append(r.Sections, Section("autoLink", Attributes{"address": "feed", "direction": "in", "containerId": "peer", "phase": 0}))
		Start(r.Router)
		r.Connect(t).Receiver("feed").AcceptAll()
		socket, _ := t.Dial(r.port)
		defer socket.Close()
		p := rawpeer.New(t, socket)
		p.Write(amqp.HeaderAMQP[:])
		p.ExpectHeader(amqp.HeaderAMQP)
		p.Send(0, &amqp.Open{ContainerID: "peer", Properties: amqp.AppendValue(nil, amqp.Map{{Key: amqp.Symbol("product"), Value: QpidJMS}})})
		ours, answer := rawpeer.Take[*amqp.Attach](p), SenderAttach()
		answer.Name, answer.Source, answer.Target, answer.Coordinator = ours.Name, ours.Source, nil, &amqp.Coordinator{}
		p.Send(0, &amqp.Begin{RemoteChannel: amqp.Some[uint16](0), IncomingWindow: WideWindow, OutgoingWindow: WideWindow}, answer)
		if credit := rawpeer.Take[*amqp.Flow](p).LinkCredit.V; credit != 2 {
			t.Errorf("credit %d, want 2", credit)
		}
	})
	Simulated(t, "fallback of an endpoint", func(t *Simulation) {
		r := newLimitedRouter(t, "edge", `"maxMessagesPerSecond": 2`)
		Start(r.Router)
		const address = "_$qd.edge_heartbeat"
		r.Connect(t).Receiver(address, func(a *amqp.Attach) { a.Source.Capabilities = Symbols("qd.fallback") }).AcceptAll()
		l := Dial(t, r.port).Session().Sender(Named, address, func(a *amqp.Attach) { a.Target.Capabilities = Symbols("qd.fallback") })
		ExpectNear(t, "messages in a minute", countFor(time.Minute, func() { l.Put(Text("")) }), 120)
	})
}

// SEC 9.6, 9.7: a change reaches open links, management names the user, and other users are not slowed.
func TestRateChangesLive(t *testing.T) {
	t.Parallel()
	ForBothRoles(t, "reload", func(t *Simulation, role string) {
		r := newLimitedRouter(t, role, `"maxMessagesPerSecond": 0`)
		Start(r.Router)
		l, other, operator := r.login("alice").Sender(Named, "q"), r.login("bob").Sender(Named, "q"), r.Agent(t)
		put := func() { l.Put(Text("")) }
		timeOfOther := func() time.Duration { began := time.Now(); other.Put(Text("")); return time.Since(began) }
		unlimited, usual := countFor(time.Second, put), timeOfOther()
		for _, rate := range []int{10, 40, 5} {
			r.setLimits(fmt.Sprint(`"maxMessagesPerSecond": `, rate))
			countFor(2*time.Second, put) // uses the credit that it had
			var load sync.WaitGroup
			load.Go(func() { ExpectNear(t, "messages in a minute", countFor(time.Minute, put), rate*60) })
			time.Sleep(10 * time.Second)
			if took := timeOfOther(); took > usual {
				t.Errorf("another user's send took %v instead of %v", took, usual)
			}
			for entity, attribute := range map[string]string{"vhostStats": "slowedUsers", "router.link": "blockedReason", "connection": "slowedBy"} {
				if got := fmt.Sprint(operator.Rows(entity, attribute)); strings.Count(got, "maxMessagesPerSecond") != 1 || strings.Contains(got, "bob") {
					t.Errorf("%s at %d a second: %s", entity, rate, got)
				}
			}
			load.Wait()
		}
		r.setLimits(`"maxBytesPerSecond": 1`)
		l = r.login("alice").Sender(Named, "q")
		l.AwaitCredit()
		for range Locked(l.Conn, l.Credit) {
			l.Put(Text(LargeBody(10000))) // a debt of hours
		}
		r.setLimits(`"maxBytesPerSecond": 0`)
		time.Sleep(time.Second)
		ExpectNear(t, "messages in a second without a limit", countFor(time.Second, put), unlimited)
	})
}

// SEC 9.4.
func TestConnectionsAndAttachesWait(t *testing.T) {
	t.Parallel()
	ForBothRoles(t, "attaches", func(t *Simulation, role string) {
		r := newLimitedRouter(t, role, `"maxAttachesPerSecond": 2`)
		Start(r.Router)
		s, links := r.login("alice"), make([]*Link, 120)
		s.Conn.Do(func() {
			for i := range links {
				links[i] = s.SendAttach("", SenderAttach())
			}
		})
		began := time.Now()
		links[119].SendDetach()
		s.Conn.Await("the answer to a link that has stopped waiting", func() bool { return links[119].Lost() != nil })
		if (&Sender{Link: links[0], Kind: Anonymous}).Put(Addressed(Text(""), "q")); time.Since(began) > 100*time.Millisecond {
			t.Errorf("a message has waited for %v behind the attaches", time.Since(began))
		}
		for _, l := range links[:119] {
			(&Sender{Link: l}).AwaitCredit()
		}
		ExpectNear(t, "milliseconds for 120 attaches", int(time.Since(began).Milliseconds()), 60000)
	})
	ForBothRoles(t, "clients that give up an attach and connect again", func(t *Simulation, role string) {
		r := newLimitedRouter(t, role, `"maxAttachesPerSecond": 2`)
		Start(r.Router)
		attaches := func() bool {
			s := r.login("alice")
			defer s.Conn.Close()
			l := AttachSenders(s, "q", 1)[0]
			time.Sleep(5 * time.Second)
			return Locked(s.Conn, func() bool { return l.Answer != nil })
		}
		var clients sync.WaitGroup
		end := time.Now().Add(40 * time.Second)
		for range 40 {
			clients.Go(func() {
				for !attaches() {
					if time.Now().After(end) {
						t.Error("a client has not attached in twice the time that the limit requires")
						return
					}
				}
			})
		}
		clients.Wait()
	})
	ForBothRoles(t, "connections", func(t *Simulation, role string) {
		r := newLimitedRouter(t, role, `"maxConnectionsPerSecond": 2`)
		Start(r.Router)
		ExpectNear(t, "connections in a minute", countFor(time.Minute, func() { r.login("alice").Conn.Close() }), 120)
		var storm sync.WaitGroup
		conns := make([]*Conn, 20)
		for i := range conns {
			storm.Go(func() { conns[i] = LoginAs(t, r.port, "alice", "storm") })
		}
		time.Sleep(100 * time.Millisecond)
		began := time.Now()
		if r.login("bob"); time.Since(began) > 50*time.Millisecond {
			t.Errorf("another user waited for %v", time.Since(began))
		}
		storm.Wait()
		r.Agent(t).Await("vhostStats", "vhostStats/limited", Attributes{"connectionsDenied": 14})
		r.AwaitLog("Connection denied by rate limit: maxConnectionsPerSecond 2")
		toRetry := 0
		for _, c := range conns {
			if cl := Locked(c, func() *amqp.Close { return c.PeerClose }); cl != nil && cl.Error.Condition == amqp.ErrCondConnectionForced &&
				strings.Contains(cl.Error.Description, "maxConnectionsPerSecond") {
				toRetry++
			}
		}
		if toRetry != 14 {
			t.Errorf("%d clients are told to try again, want 14", toRetry)
		}
	})
}

// CFG A28a: a sender keeps its credit until the cut, because go-amqp would take revoked credit for unlimited.
func TestSenderAtABrokerListenerIsCutWithoutLoss(t *testing.T) {
	t.Parallel()
	for name, rate := range map[string]int{"limited": 1000, "commit": 0, "open transaction": 0} {
		t.Run(name, func(t *testing.T) {
			Simulate(t, 90*time.Millisecond, func(t *Simulation) {
				r := newLimitedRouter(t, "broker", fmt.Sprint(`"maxMessagesPerSecond": `, rate))
				Start(r.Router)
				s := r.login("alice")
				l, sent := s.Sender(Named, "q"), 0
				var x *Txn
				if rate == 0 {
					x = s.Controller().Declare()
				}
				sendFor := func(d time.Duration) {
					for end := time.Now().Add(d); time.Now().Before(end); time.Sleep(30 * time.Millisecond) {
						m := l.Prepare(Text(""), Presettled)
						if Locked(l.Conn, func() bool { return l.Conn.Err == nil && m.TryWriteTransfer(&amqp.Transfer{}, m.Payload) }) {
							sent++
						}
					}
				}
				sendFor(300 * time.Millisecond)
				r.Agent(t).MustCreate("reconnect", "all", Attributes{"user": "alice"})
				sendFor(500 * time.Millisecond)
				if Locked(l.Conn, l.Credit) == 0 {
					t.Errorf("the sender has %d credit", Locked(l.Conn, l.Credit))
				}
				if name == "commit" {
					x.Controller.Send(Command(amqp.CodeDischarge, x.ID, false))
				}
				if sendFor(7 * time.Second); Locked(l.Conn, func() error { return l.Conn.Err }) == nil {
					t.Error("the connection is still open")
				}
				r.Agent(t).Await("queue", "q", Attributes{"msgDepth": sent})
			})
		})
	}
}
