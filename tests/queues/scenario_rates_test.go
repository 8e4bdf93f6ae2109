package queues

import (
	"fmt"
	"math"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"qdrouter/amqp"
	"qdrouter/internal/rawpeer"
)

const anyAddress = `"sources": "*", "targets": "*"`

// limitedPolicy returns a policy with the vhost "limited", which is the last section.
func limitedPolicy(limits string) []string {
	return []string{section("policy", attributes{"enableVhostPolicy": "yes"}), routerVhost("$default", anyAddress), routerVhost("limited", anyAddress+", "+limits)}
}

// A limitedRouter has the queue "q", and a listener whose users have rate limits.
type limitedRouter struct {
	*router
	sim  *simulation
	port int
	far  *router // see startFor
}

func newLimitedRouter(t *simulation, role, limits string) *limitedRouter {
	r := interior(t, "R", append(limitedPolicy(limits), queueSection("q"))...)
	r.withUsers("limited")
	return &limitedRouter{router: r, sim: t, port: r.listen(attributes{"role": role, "policyVhost": "limited"})}
}

func (r *limitedRouter) login(user string) *session {
	return loginAs(r.sim, r.port, user, fmt.Sprint(user, connections.Add(1))).session()
}

func (r *limitedRouter) setLimits(limits string) {
	copy(r.sections, limitedPolicy(limits))
	r.reload()
}

// forBothRoles runs a test with a listener of the router and with one of the broker.
func forBothRoles(t *testing.T, name string, test func(t *simulation, role string)) {
	for _, role := range []string{"normal", "broker"} {
		simulated(t, name+"/"+role, func(t *simulation) { test(t, role) })
	}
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

func expectNear(t testing.TB, what string, got, want int) {
	t.Helper()
	if math.Abs(float64(got-want)) > 0.05*float64(want) {
		t.Errorf("%s: %d, want within 5%% of %d", what, got, want)
	}
}

func sendingOn(l *sender, m *amqp.Message, options ...sendOption) func() {
	return func() { l.send(m, options...) }
}

// SEC 9.1, 9.2: however a user sends, it gets its rate, and all its messages are stored.
func TestSenderGetsItsRate(t *testing.T) {
	t.Parallel()
	m := text(strings.Repeat("x", 1000))
	for name, steps := range map[string]func(*limitedRouter) []func(){
		"pipelined": func(r *limitedRouter) []func() { return []func(){sendingOn(r.login("alice").sender(named, "q"), m)} },
		"presettled": func(r *limitedRouter) []func() {
			return []func(){sendingOn(r.login("alice").sender(anonymous, "q"), m, presettled)}
		},
		"many links": func(r *limitedRouter) (steps []func()) {
			for range 4 {
				s := r.login("alice")
				for range 5 {
					s.sender(named, "q") // stays idle
					steps = append(steps, sendingOn(s.sender(named, "q"), m))
				}
			}
			return steps
		},
		"a connection for each message": func(r *limitedRouter) []func() {
			return []func(){func() {
				s := r.login("alice")
				s.sender(named, "q").put(m)
				s.conn.close()
			}}
		},
		"transacted": func(r *limitedRouter) []func() {
			s := r.login("alice")
			c, l := s.controller(), s.sender(named, "q")
			return []func(){func() {
				x := c.declare()
				x.post(l, m)
				x.commit()
			}}
		},
	} {
		for unit, limit := range map[string]string{"messages": `"maxMessagesPerSecond": 20`, "bytes": fmt.Sprint(`"maxBytesPerSecond": `, 20*len(m.Append(nil)))} {
			forBothRoles(t, name+"/"+unit, func(t *simulation, role string) {
				r := newLimitedRouter(t, role, limit)
				start(r.router)
				all := steps(r)
				sent := countFor(time.Minute, all...)
				expectNear(t, "messages in a minute", sent, 20*60)
				r.agent(t).await("queue", "q", attributes{"msgDepth": sent + len(all)})
			})
		}
	}
}

// SEC 9.2: the credit is sufficient for a distant sender.
func TestDistantSenderGetsItsRate(t *testing.T) {
	t.Parallel()
	simulate(t, 100*time.Millisecond, func(t *simulation) {
		r := newLimitedRouter(t, "normal", `"maxMessagesPerSecond": 200`)
		start(r.router)
		expectNear(t, "messages in a minute", countFor(time.Minute, sendingOn(r.login("alice").sender(named, "q"), text(""))), 200*60)
	})
}

// SEC 9.1, 9.5: the limits apply without a queue, on a routed link, and to an edge router, which keeps its uplink.
func TestRateOnOtherPaths(t *testing.T) {
	t.Parallel()
	for _, address := range []string{"service", "routed", "q"} {
		for _, role := range []string{"normal", "edge"} {
			simulated(t, address+"/"+role, func(t *simulation) {
				r, far, site := newLimitedRouter(t, role, `"maxMessagesPerSecond": 20`), standalone(t), edge(t, "E")
				r.sections = append(r.sections, section("connector", attributes{"name": "far", "port": far.clients, "role": "route-container"}),
					section("linkRoute", attributes{"prefix": "routed", "direction": "in", "connection": "far"}))
				start(far, r.router)
				port, at := r.port, r.router
				if role == "edge" {
					site.connectTo(r.port)
					start(site)
					port = site.clients
				}
				if address == "routed" {
					at = far
				}
				consumer := at.connect(t).receiver(address)
				consumer.acceptAll()
				time.Sleep(10 * time.Second)
				l := dial(t, port).session().sender(named, address)
				l.conn.patience = time.Minute
				var sent []*delivery
				countFor(time.Minute, func() { sent = append(sent, l.send(text(""))) })
				expectNear(t, "messages in a minute", len(consumer.unread()), 20*60)
				for _, d := range sent {
					d.expectOutcome(amqp.CodeAccepted)
				}
			})
		}
	}
}

// SEC 9.2: a user below its limits has credit for a burst, which some libraries send before they close without checking for credit.
func TestIdleSenderHasCredit(t *testing.T) {
	t.Parallel()
	forBothRoles(t, "new and after a debt", func(t *simulation, role string) {
		r := newLimitedRouter(t, role, `"maxMessagesPerSecond": 100`)
		start(r.router)
		l := r.login("alice").sender(named, "q")
		for range 2 {
			if l.awaitCredit(); locked(l.conn, l.credit) < 98 {
				t.Errorf("credit %d, want that of a second", locked(l.conn, l.credit))
			}
			l.put(numbered(300)...)
			time.Sleep(2 * time.Second)
		}
	})
}

// SEC 9.6: senders that have no credit while the limit changes get some later, however small their share.
func TestRateChangesWhileSendersWait(t *testing.T) {
	t.Parallel()
	simulate(t, time.Millisecond, func(t *simulation) {
		r := newLimitedRouter(t, "normal", `"maxMessagesPerSecond": 5`)
		start(r.router)
		s := r.login("alice")
		var senders []*sender
		for range 10 {
			senders = append(senders, s.sender(named, "service"))
		}
		r.setLimits(`"maxMessagesPerSecond": 8`)
		time.Sleep(5 * time.Second)
		r.connect(t).receiver("service").acceptAll()
		for _, l := range senders {
			l.put(text(""))
		}
	})
}

// SEC 9.2: credit is honoured at once and paid for afterwards. Sending without it is no way around the limits.
func TestBurstsArePaidFor(t *testing.T) {
	t.Parallel()
	forBothRoles(t, "larger messages", func(t *simulation, role string) {
		r := newLimitedRouter(t, role, `"maxBytesPerSecond": 100000`)
		start(r.router)
		l, large := r.login("alice").sender(named, "q"), text(largeBody(10000))
		l.put(numbered(100)...)
		began := time.Now()
		for range 100 {
			l.send(large, presettled)
		}
		if l.put(large); time.Since(began) > time.Second {
			t.Errorf("messages with credit have waited for %v", time.Since(began))
		}
		expectNear(t, "large messages in a minute", 101+countFor(time.Minute, func() { l.put(large) }), 10*60)
	})
	forBothRoles(t, "no credit", func(t *simulation, role string) {
		r := newLimitedRouter(t, role, `"maxMessagesPerSecond": 2`)
		start(r.router)
		for range 5 {
			l := r.login("alice").sender(named, "q")
			time.Sleep(time.Second)
			l.conn.do(func() {
				l.limit += 200
				for d := l.prepare(text("")); d.tryWriteTransfer(&amqp.Transfer{}, d.payload); {
					d = l.prepare(text(""))
				}
			})
			l.conn.await("the detach", func() bool { return strings.Contains(fmt.Sprint(l.lost()), "transfer-limit-exceeded") })
		}
		r.agent(t).await("queue", "q", attributes{"msgDepth": atMost(65)})
	})
}

// SEC 9.3, 9.5: a link whose messages reach consumers cannot pass for an exempt one.
func TestExemptionsCannotBeClaimed(t *testing.T) {
	t.Parallel()
	simulated(t, "answer to an autolink", func(t *simulation) {
		r := newLimitedRouter(t, "route-container", `"maxMessagesPerSecond": 2`)
		r.sections = append(r.sections, section("autoLink", attributes{"address": "feed", "direction": "in", "containerId": "peer", "phase": 0}))
		start(r.router)
		r.connect(t).receiver("feed").acceptAll()
		socket, _ := t.dial(r.port)
		defer socket.Close()
		p := rawpeer.New(t, socket)
		p.Write(amqp.HeaderAMQP[:])
		p.ExpectHeader(amqp.HeaderAMQP)
		p.Send(0, &amqp.Open{ContainerID: "peer", Properties: amqp.AppendValue(nil, amqp.Map{{Key: amqp.Symbol("product"), Value: qpidJMS}})})
		ours, answer := rawpeer.Take[*amqp.Attach](p), senderAttach()
		answer.Name, answer.Source, answer.Target, answer.Coordinator = ours.Name, ours.Source, nil, &amqp.Coordinator{}
		p.Send(0, &amqp.Begin{RemoteChannel: amqp.Some[uint16](0), IncomingWindow: wideWindow, OutgoingWindow: wideWindow}, answer)
		if credit := rawpeer.Take[*amqp.Flow](p).LinkCredit.V; credit != 2 {
			t.Errorf("credit %d, want 2", credit)
		}
	})
	simulated(t, "fallback of an endpoint", func(t *simulation) {
		r := newLimitedRouter(t, "edge", `"maxMessagesPerSecond": 2`)
		start(r.router)
		const address = "_$qd.edge_heartbeat"
		r.connect(t).receiver(address, func(a *amqp.Attach) { a.Source.Capabilities = symbols("qd.fallback") }).acceptAll()
		l := dial(t, r.port).session().sender(named, address, func(a *amqp.Attach) { a.Target.Capabilities = symbols("qd.fallback") })
		expectNear(t, "messages in a minute", countFor(time.Minute, func() { l.put(text("")) }), 120)
	})
}

// SEC 9.6, 9.7: a change reaches open links, management names the user, and other users are not slowed.
func TestRateChangesLive(t *testing.T) {
	t.Parallel()
	forBothRoles(t, "reload", func(t *simulation, role string) {
		r := newLimitedRouter(t, role, `"maxMessagesPerSecond": 0`)
		start(r.router)
		l, other, operator := r.login("alice").sender(named, "q"), r.login("bob").sender(named, "q"), r.agent(t)
		put := func() { l.put(text("")) }
		timeOfOther := func() time.Duration { began := time.Now(); other.put(text("")); return time.Since(began) }
		unlimited, usual := countFor(time.Second, put), timeOfOther()
		for _, rate := range []int{10, 40, 5} {
			r.setLimits(fmt.Sprint(`"maxMessagesPerSecond": `, rate))
			countFor(2*time.Second, put) // uses the credit that it had
			var load sync.WaitGroup
			load.Go(func() { expectNear(t, "messages in a minute", countFor(time.Minute, put), rate*60) })
			time.Sleep(10 * time.Second)
			if took := timeOfOther(); took > usual {
				t.Errorf("another user's send took %v instead of %v", took, usual)
			}
			for entity, attribute := range map[string]string{"vhostStats": "slowedUsers", "router.link": "blockedReason", "connection": "slowedBy"} {
				if got := fmt.Sprint(operator.rows(entity, attribute)); strings.Count(got, "maxMessagesPerSecond") != 1 || strings.Contains(got, "bob") {
					t.Errorf("%s at %d a second: %s", entity, rate, got)
				}
			}
			load.Wait()
		}
		r.setLimits(`"maxBytesPerSecond": 1`)
		l = r.login("alice").sender(named, "q")
		l.awaitCredit()
		for range locked(l.conn, l.credit) {
			l.put(text(largeBody(10000))) // a debt of hours
		}
		r.setLimits(`"maxBytesPerSecond": 0`)
		time.Sleep(time.Second)
		expectNear(t, "messages in a second without a limit", countFor(time.Second, put), unlimited)
	})
}

// SEC 9.4.
func TestConnectionsAndAttachesWait(t *testing.T) {
	t.Parallel()
	forBothRoles(t, "attaches", func(t *simulation, role string) {
		r := newLimitedRouter(t, role, `"maxAttachesPerSecond": 2`)
		start(r.router)
		s, links := r.login("alice"), make([]*link, 120)
		s.conn.do(func() {
			for i := range links {
				links[i] = s.sendAttach("", senderAttach())
			}
		})
		began := time.Now()
		links[119].sendDetach()
		s.conn.await("the answer to a link that has stopped waiting", func() bool { return links[119].lost() != nil })
		if (&sender{links[0], anonymous}).put(addressed(text(""), "q")); time.Since(began) > 100*time.Millisecond {
			t.Errorf("a message has waited for %v behind the attaches", time.Since(began))
		}
		for _, l := range links[:119] {
			(&sender{link: l}).awaitCredit()
		}
		expectNear(t, "milliseconds for 120 attaches", int(time.Since(began).Milliseconds()), 60000)
	})
	forBothRoles(t, "clients that give up an attach and connect again", func(t *simulation, role string) {
		r := newLimitedRouter(t, role, `"maxAttachesPerSecond": 2`)
		start(r.router)
		attaches := func() bool {
			s := r.login("alice")
			defer s.conn.close()
			l := attachSenders(s, "q", 1)[0]
			time.Sleep(5 * time.Second)
			return locked(s.conn, func() bool { return l.answer != nil })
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
	forBothRoles(t, "connections", func(t *simulation, role string) {
		r := newLimitedRouter(t, role, `"maxConnectionsPerSecond": 2`)
		start(r.router)
		expectNear(t, "connections in a minute", countFor(time.Minute, func() { r.login("alice").conn.close() }), 120)
		var storm sync.WaitGroup
		conns := make([]*conn, 20)
		for i := range conns {
			storm.Go(func() { conns[i] = loginAs(t, r.port, "alice", "storm") })
		}
		time.Sleep(100 * time.Millisecond)
		began := time.Now()
		if r.login("bob"); time.Since(began) > 50*time.Millisecond {
			t.Errorf("another user waited for %v", time.Since(began))
		}
		storm.Wait()
		r.agent(t).await("vhostStats", "vhostStats/limited", attributes{"connectionsDenied": 14})
		r.awaitLog("Connection denied by rate limit: maxConnectionsPerSecond 2")
		toRetry := 0
		for _, c := range conns {
			if cl := locked(c, func() *amqp.Close { return c.peerClose }); cl != nil && cl.Error.Condition == amqp.ErrCondConnectionForced &&
				strings.Contains(cl.Error.Description, "maxConnectionsPerSecond") {
				toRetry++
			}
		}
		if toRetry != 14 {
			t.Errorf("%d clients are told to try again, want 14", toRetry)
		}
	})
}

// SEC 9.2: before a cut, a sender of presettled messages may use up its credit if it is limited, because go-amqp would take revoked credit
// for unlimited. Any other has it revoked in time, also beside a transaction.
func TestSenderAtABrokerListenerIsCutWithoutLoss(t *testing.T) {
	t.Parallel()
	for name, rate := range map[string]int{"limited": 1000, "commit": 0, "open transaction": 0} {
		t.Run(name, func(t *testing.T) {
			simulate(t, 90*time.Millisecond, func(t *simulation) {
				r := newLimitedRouter(t, "broker", fmt.Sprint(`"maxMessagesPerSecond": `, rate))
				start(r.router)
				s := r.login("alice")
				l, sent := s.sender(named, "q"), 0
				var x *txn
				if rate == 0 {
					x = s.controller().declare()
				}
				sendFor := func(d time.Duration) {
					for end := time.Now().Add(d); time.Now().Before(end); time.Sleep(30 * time.Millisecond) {
						m := l.prepare(text(""), presettled)
						if locked(l.conn, func() bool { return l.conn.err == nil && m.tryWriteTransfer(&amqp.Transfer{}, m.payload) }) {
							sent++
						}
					}
				}
				sendFor(300 * time.Millisecond)
				r.agent(t).mustCreate("reconnect", "all", attributes{"user": "alice"})
				if sendFor(500 * time.Millisecond); (locked(l.conn, l.credit) > 0) != (rate > 0) {
					t.Errorf("the sender has %d credit", locked(l.conn, l.credit))
				}
				if name == "commit" {
					x.controller.send(command(amqp.CodeDischarge, x.id, false))
				}
				if sendFor(7 * time.Second); locked(l.conn, func() error { return l.conn.err }) == nil {
					t.Error("the connection is still open")
				}
				r.agent(t).await("queue", "q", attributes{"msgDepth": sent})
			})
		})
	}
}
