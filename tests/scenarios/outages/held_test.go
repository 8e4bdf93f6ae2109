package outages

import (
	"fmt"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"qdrouter/amqp"
	. "qdrouter/tests/internal/client"
	"qdrouter/tests/internal/simnet"
	. "qdrouter/tests/internal/testbed"
)

// A presettledPath is a sender at a router that is about to stop, and the consumer of its messages.
type presettledPath struct {
	router *Router
	in     *Receiver
	out    *Sender
}

// joinAsContainer starts a router "hub" with a listener of role route-container, and a router with a consumer of "a" that connects to it.
func joinAsContainer(t *Simulation, containerHas string, hubHas ...string) presettledPath {
	hub, container := Interior(t, "hub", hubHas...), Interior(t, "container", containerHas)
	port := hub.Listen(Attributes{"name": "brokers", "role": "route-container"})
	container.Sections = append(container.Sections, Section("connector", Attributes{"host": "127.0.0.1", "port": port}))
	Start(hub, container)
	in := container.Connect(t).Receiver("a")
	time.Sleep(10 * time.Second)
	return presettledPath{hub, in, hub.Connect(t).Sender(Named, "a")}
}

// behindIdleClients connects so many clients that a long drain needs ten seconds to close them.
func behindIdleClients(t *Simulation, r *Router) *Session {
	for range 500 {
		Dial(t, r.Clients)
	}
	return r.Connect(t)
}

func toDynamicAddress(t *Simulation, kind SenderKind) presettledPath {
	r := Standalone(t)
	Start(r)
	in := r.Connect(t).DynamicReceiver()
	return presettledPath{r, in, r.Connect(t).Sender(kind, in.Address)}
}

var presettledPaths = map[string]func(t *Simulation) presettledPath{
	"a consumer that is older than its sender": func(t *Simulation) presettledPath {
		r := Standalone(t)
		Start(r)
		return presettledPath{r, r.Connect(t).Receiver("a"), r.Connect(t).Sender(Named, "a")}
	},
	"a consumer at a dynamic address":   func(t *Simulation) presettledPath { return toDynamicAddress(t, Named) },
	"the same with an anonymous sender": func(t *Simulation) presettledPath { return toDynamicAddress(t, Anonymous) },
	"a consumer at an edge router": func(t *Simulation) presettledPath {
		hub, site := startHubAndSite(t, 10, joinHub)
		return presettledPath{hub, site.Connect(t).Receiver("a"), hub.Connect(t).Sender(Anonymous, "a")}
	},
	"a sender at an edge router that stops": func(t *Simulation) presettledPath {
		hub := Interior(t, "hub")
		site := Edge(t, "site").Join(hub)
		Start(hub, site)
		return presettledPath{site, hub.Connect(t).Receiver("a"), site.Connect(t).Sender(Named, "a")}
	},
	"a shared autolink on an incoming connection": func(t *Simulation) presettledPath {
		return joinAsContainer(t, "", AutoLink("a", "brokers", "out", Attributes{"phase": 0}))
	},
	"a queue behind an incoming connection": func(t *Simulation) presettledPath {
		return joinAsContainer(t, QueueSection("a"), WaypointSection("a"), AutoLink("a", "brokers", "out", nil), AutoLink("a", "brokers", "in", nil))
	},
	"an edge router's queue, and 500 other clients": func(t *Simulation) presettledPath {
		hub, site := startHubAndSite(t, 10_000, joinHub)
		return presettledPath{hub, site.Connect(t).Receiver("q"), behindIdleClients(t, hub).Sender(Named, "q")}
	},
}

// CFG A28e: a sender streams presettled messages until its connection ends, and all of them arrive.
func TestStopDeliversPresettledMessages(t *testing.T) {
	t.Parallel()
	for name, start := range presettledPaths {
		for _, cause := range []string{"SIGTERM", "drain"} {
			Simulated(t, name+", "+cause, func(t *Simulation) {
				path := start(t)
				c, p := leaver{Session: path.out.Session}, path.router.Process.(*SimProcess)
				c.Receiver("slow").Grant(1) // its unsettled message delays the sender's departure
				path.router.Connect(t).Sender(Named, "slow").Send(Text(""))
				if name != "a queue behind an incoming connection" { // the hub's autolink would compete for the messages
					path.in.AcceptAll()
				}
				time.Sleep(5 * time.Second)
				time.AfterFunc(time.Second, map[string]func(){"SIGTERM": func() { p.Terminate(t) }, "drain": p.Drain}[cause])
				sent := 0
				for ; !c.isClosed(); time.Sleep(10 * time.Millisecond) {
					if c.try(path.out, Text(fmt.Sprint(sent)), Presettled) != nil {
						sent++
					}
				}
				<-p.Ended
				path.in.Conn.Do(func() { path.in.WriteFlow(10_000, false) })
				time.Sleep(time.Second)
				if got := len(path.in.Unread()); got != sent || sent < 100 || p.ReportedLost() != 0 {
					t.Errorf("%d of %d messages have arrived, and %d are reported as lost", got, sent, p.ReportedLost())
				}
			})
		}
	}
}

// CFG A28c: an application at a listener of role route-container has sent more than its queue takes.
func TestStopStoresTheMessagesOfARouteContainer(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		access := Interior(t, "access")
		host := Interior(t, "host", Section("queue", Attributes{"name": "q", "maxCount": 10})).Join(access)
		port := access.Listen(Attributes{"role": "route-container"})
		Start(access, host)
		access.AwaitOnline(host)
		SendPresettled(Dial(t, port).Session().Sender(Anonymous, "q"), 100)
		time.Sleep(time.Second)
		access.Process.Terminate(t)
		host.Agent(t).Await("queue", "q", Attributes{"msgDepth": 100})
	})
}

// CFG A27, A28b: 200 messages wait for a consumer at a router without queues. The stop delivers them, or reports their exact number.
func TestStopDeliversOrReportsABacklog(t *testing.T) {
	t.Parallel()
	const backlog = 200
	for _, tt := range []struct {
		name     string
		settings Attributes
		closes   bool          // the sender's messages are unsettled, and it closes its link
		pace     time.Duration // the consumer's time for a message; 0 = it takes none
		lossless bool
		within   time.Duration
	}{
		{name: "a slow consumer", pace: 25 * time.Millisecond, lossless: true, within: 7 * time.Second},
		{name: "a slow consumer of a closed sender", closes: true, pace: 25 * time.Millisecond, lossless: true, within: 7 * time.Second},
		{name: "a consumer that is too slow", pace: 100 * time.Millisecond, within: 9 * time.Second},
		{name: "the same in a long drain", settings: Attributes{"drainOnSigterm": true}, pace: 100 * time.Millisecond, lossless: true, within: 22 * time.Second},
		{name: "a stalled consumer in a long drain", settings: Attributes{"drainOnSigterm": true}, within: 10 * time.Second},
		{name: "a stalled consumer of a closed sender", closes: true, within: 9 * time.Second},
		{name: "no drain", settings: Attributes{"drainOnSigterm": false}, within: 1100 * time.Millisecond},
	} {
		Simulated(t, tt.name, func(t *Simulation) {
			r := Standalone(t)
			r.Settings = tt.settings
			Start(r)
			in, out, p := r.Connect(t).Receiver("a"), r.Connect(t).Sender(Named, "a"), r.Process.(*SimProcess)
			in.Conn.Do(func() { in.AutoAccept = true })
			for _, m := range Numbered(backlog) {
				out.Send(m, func(d *Delivery) { d.Presettled = !tt.closes })
			}
			if tt.closes {
				out.Detach()
			}
			time.Sleep(2500 * time.Millisecond) // the sender no longer counts as active
			go func() {
				for ; tt.pace > 0 && in.Usable(); time.Sleep(tt.pace) {
					in.Grant(1)
				}
			}()
			began := time.Now()
			p.Terminate(t)
			took := time.Since(began)
			time.Sleep(time.Second)
			if lost := backlog - len(in.Unread()); lost != p.ReportedLost() || (lost == 0) != tt.lossless || took > tt.within {
				t.Errorf("%d messages are lost and %d reported, after %v", lost, p.ReportedLost(), took)
			}
		})
	}
}

// CFG A28b: the messages are in the output buffer of a connection whose peer is unreachable.
func TestStopReportsUnwrittenOutput(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		near := Interior(t, "near")
		far := Interior(t, "far").Join(near)
		Start(near, far)
		in, p := far.Connect(t).Receiver("a"), near.Process.(*SimProcess)
		out := Reach(near.Connect(t), Named, in)
		t.Network.Limit(simnet.Between("near", "far"), 50_000)
		for range 100 {
			out.Send(Text(LargeBody(20_000)), Presettled)
		}
		time.Sleep(time.Second)
		p.Terminate(t)
		time.Sleep(time.Minute)
		if lost := 100 - len(in.Unread()); lost == 0 || p.ReportedLost() < lost {
			t.Errorf("%d messages are lost, and %d reported", lost, p.ReportedLost())
		}
	})
}

// CFG A28a: the router has paused a sender for lack of memory, so that most of its messages are still in its socket.
func TestStopReadsAPausedSender(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		const count = 200
		r := Standalone(t)
		r.Settings = Attributes{"messageMemory": "8M", "drainOnSigterm": true}
		Start(r)
		in, p := r.Connect(t).Receiver("a"), r.Process.(*SimProcess)
		out := DialAs(t, r.Clients, QpidJMS, AsQpidJMS).Session().Sender(Named, "a")
		out.AwaitCredit()
		body := Text(LargeBody(100_000))
		go func() {
			for ; in.Usable(); time.Sleep(70 * time.Millisecond) {
				in.Grant(1)
			}
		}()
		time.AfterFunc(time.Second, func() { p.Terminate(t) })
		for range count {
			out.Send(body, Presettled)
		}
		<-p.Ended
		if got := len(in.Unread()); got != count || p.ReportedLost() != 0 {
			t.Errorf("%d of %d messages have arrived, and %d are reported as lost", got, count, p.ReportedLost())
		}
	})
}

// CFG A27: a presettled sender that has fallen silent does not delay a stop.
func TestStopWithoutHeldMessagesIsImmediate(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		hub := Interior(t, "hub")
		site := Edge(t, "site").Join(hub)
		Start(hub, site)
		in := hub.Connect(t).Receiver("a")
		SendPresettled(Reach(site.Connect(t), Named, in), 10)
		time.Sleep(3 * time.Second)
		for _, r := range []*Router{hub, site} {
			p := r.Process.(*SimProcess)
			p.Terminate(t)
			if log := fmt.Sprint(p.Log()); strings.Contains(log, "Draining") || p.ReportedLost() > 0 {
				t.Errorf("router %s has drained, or reported a loss:\n%s", r.ID, log)
			}
		}
	})
}

// sumOf adds up a column of the router's entities in which another attribute has the given value.
func sumOf(t *Simulation, r *Router, entityType, column, attribute, value string) (sum int) {
	for _, row := range r.Query(t, entityType, column, attribute) {
		if row[attribute] == value {
			n, _ := strconv.Atoi(fmt.Sprint(row[column]))
			sum += n
		}
	}
	return sum
}

// CFG A28d: a hub drains while a client of its edge router streams presettled messages. Each arrives, or is reported as dropped.
func TestEdgeRouterReportsWhatItDropsBetweenUplinks(t *testing.T) {
	t.Parallel()
	for _, kind := range SenderKinds {
		for _, hasStandby := range []bool{false, true} {
			t.Run(fmt.Sprint(kind, ", standby ", hasStandby), func(t *testing.T) {
				Simulate(t, 20*time.Millisecond, func(t *Simulation) {
					hub := Interior(t, "hub")
					other, site := Interior(t, "other").Join(hub), Edge(t, "site").Join(hub)
					if hasStandby {
						site.Join(other)
					}
					Start(hub, site)
					hub.AwaitNeighbours(site) // the first connection becomes the uplink
					Start(other)
					in, p := other.Connect(t).Receiver("a"), hub.Process.(*SimProcess)
					in.AcceptAll()
					time.Sleep(15 * time.Second)
					sent := streamThroughStop(Reach(site.Connect(t), kind, in), Text(""), func() { p.Drain(); <-p.Ended })
					if got, dropped := len(in.Unread()), sumOf(t, site, "event", "count", "what", "messages dropped"); got+dropped+p.ReportedLost() != sent || dropped == 0 {
						t.Errorf("of %d messages, %d have arrived; the edge router reports %d, and the hub %d", sent, got, dropped, p.ReportedLost())
					}
				})
			})
		}
	}
}

// CFG A28b: an edge router stops, and sends the last consumer of an address away. It counts the messages that were already on their way to it.
func TestStopCountsWhatWasOnItsWayToAnEdgeRouter(t *testing.T) {
	t.Parallel()
	Simulate(t, 100*time.Millisecond, func(t *Simulation) {
		hub, site := startHubAndSite(t, 10, joinHub)
		in, p := site.Connect(t).Receiver("a"), site.Process.(*SimProcess)
		in.AcceptAll()
		out := Reach(hub.Connect(t), Named, in)
		passedOn := func() int { return sumOf(t, hub, "router.address", "deliveriesEgress", "name", "M0a") }
		before := passedOn()
		streamThroughStop(out, Text(""), func() { p.Drain(); <-p.Ended })
		if sent, got := passedOn()-before, len(in.Unread()); got == sent || got+p.ReportedLost() != sent {
			t.Errorf("the hub has passed on %d messages, %d have arrived, and %d are reported as lost", sent, got, p.ReportedLost())
		}
	})
}

// CFG A28b: the routers' own messages about the addresses of departing clients are no loss.
func TestStopOfAnIdleNetworkReportsNoLoss(t *testing.T) {
	t.Parallel()
	for _, drains := range []bool{false, true} {
		Simulated(t, fmt.Sprint("drain ", drains), func(t *Simulation) {
			hub := Interior(t, "hub")
			routers := []*Router{hub, Interior(t, "other").Join(hub)}
			for i := range 4 {
				routers = append(routers, Edge(t, fmt.Sprint("site", i)).Join(routers[i%2]))
			}
			Start(routers...)
			for i, r := range routers {
				s := r.Connect(t)
				s.Receiver(fmt.Sprint("a", i))
				for j := range routers {
					s.Sender(Named, fmt.Sprint("a", j))
				}
			}
			time.Sleep(10 * time.Second)
			for _, i := range []int{2, 0, 1, 3} {
				p := routers[i].Process.(*SimProcess)
				if drains {
					p.Drain()
				} else {
					p.Terminate(t)
				}
				if n := p.ReportedLost(); n > 0 {
					t.Errorf("router %s reports %d lost messages", routers[i].ID, n)
				}
			}
		})
	}
}

// CFG A28e: a worker has once sent and once received a presettled message. Its other messages are unsettled, and it settles them all before the close.
func TestStopLetsAPresettledSenderFinishItsWork(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		near := Interior(t, "near")
		far := Interior(t, "far").Join(near)
		Start(near, far)
		worker, p := leaver{Session: near.Connect(t)}, near.Process.(*SimProcess)
		SendPresettled(Reach(worker.Session, Named, far.Connect(t).Receiver("status")), 1)
		in := worker.Receiver("jobs")
		out := Reach(far.Connect(t), Named, in)
		in.Conn.Do(func() { in.AutoAccept = false })
		out.Send(Text("first"), Presettled)
		in.Fetch("first")
		in.Grant(1000)
		time.AfterFunc(time.Second, p.Drain)
		var jobs []*Delivery
		for ; !worker.isClosed(); time.Sleep(50 * time.Millisecond) {
			jobs = append(jobs, out.Send(Text("")))
			for _, d := range in.Unread() {
				time.AfterFunc(200*time.Millisecond, func() {
					if !worker.isClosed() {
						Accept(d)
					}
				})
			}
		}
		<-p.Ended
		for i, d := range jobs {
			if d.Outcome().Code == amqp.CodeModified {
				t.Errorf("message %d of %d was interrupted", i, len(jobs))
			}
		}
	})
}

// streamThroughStop sends presettled messages from a second before stop is called until a second after it has returned, and returns their number.
func streamThroughStop(out *Sender, m *amqp.Message, stop func()) (sent int) {
	var isOver atomic.Bool
	time.AfterFunc(time.Second, func() {
		stop()
		time.Sleep(time.Second)
		isOver.Store(true)
	})
	for c := (leaver{Session: out.Session}); !isOver.Load(); time.Sleep(5 * time.Millisecond) {
		if c.try(out, m, Presettled) != nil {
			sent++
		}
	}
	time.Sleep(time.Second)
	return sent
}

// droppedAt returns the number of presettled messages that a router has dropped.
func droppedAt(t *Simulation, r *Router) int {
	n, _ := strconv.Atoi(fmt.Sprint(r.Query(t, "router", "droppedPresettledDeliveries")[0]["droppedPresettledDeliveries"]))
	return n
}

// CFG A27, RT F23a: presettled messages cross a router without clients or queues, and the network has another path for them.
func TestStopOfATransitRouterDivertsPresettledMessages(t *testing.T) {
	t.Parallel()
	Simulate(t, 20*time.Millisecond, func(t *Simulation) {
		from, to := Interior(t, "from"), Interior(t, "to")
		transit := []*Router{Interior(t, "one").Join(from, to), Interior(t, "two").Join(from, to)}
		Start(from, to, transit[0], transit[1])
		in := to.Connect(t).Receiver("a")
		in.AcceptAll()
		time.Sleep(15 * time.Second)
		out := Reach(from.Connect(t), Named, in)
		for _, r := range transit {
			p := r.Process.(*SimProcess)
			sent := streamThroughStop(out, Text(""), func() { p.Terminate(t) })
			if got := len(in.Unread()); got != sent || p.ReportedLost() > 0 {
				t.Errorf("router %s: of %d messages, %d have arrived, and %d are reported as lost", r.ID, sent, got, p.ReportedLost())
			}
			Start(r)
			time.Sleep(15 * time.Second)
		}
	})
}

// CFG A28b, RT F93a: presettled messages travel unsettled between routers. Those that cross the close are counted nevertheless.
func TestStopCountsTrackedMessagesThatCrossItsClose(t *testing.T) {
	t.Parallel()
	for _, size := range []int{10, 20_000} {
		t.Run(fmt.Sprint(size, " bytes"), func(t *testing.T) {
			Simulate(t, 100*time.Millisecond, func(t *Simulation) {
				from, to := Interior(t, "from"), Interior(t, "to")
				transit := Interior(t, "transit").Join(from, to)
				transit.Settings = Attributes{"drainOnSigterm": false}
				Start(from, to, transit)
				in, p := to.Connect(t).Receiver("a"), transit.Process.(*SimProcess)
				in.AcceptAll()
				out := Reach(from.Connect(t), Named, in)
				time.Sleep(15 * time.Second)
				const count = 10
				for range count {
					out.Send(Text(LargeBody(size)), Presettled)
				}
				time.Sleep(150 * time.Millisecond) // they are on their way to the transit router
				p.Terminate(t)
				time.Sleep(time.Second)
				if unsent := droppedAt(t, from); p.ReportedLost()+unsent != count {
					t.Errorf("of %d messages, %d are reported as lost, and %d were never sent", count, p.ReportedLost(), unsent)
				}
			})
		})
	}
}

// CFG A28b: anonymous presettled messages find no consumer during a drain. They are its loss only if their address had one before.
func TestStopCountsOnlyMessagesThatHadADestination(t *testing.T) {
	t.Parallel()
	for name, attach := range map[string]func(s *Session) (*Receiver, string){
		"no consumer":       func(s *Session) (*Receiver, string) { return s.Receiver("other"), "a" },
		"a consumer":        func(s *Session) (*Receiver, string) { return s.Receiver("a"), "a" },
		"a dynamic address": func(s *Session) (*Receiver, string) { in := s.DynamicReceiver(); return in, in.Address },
	} {
		Simulated(t, name, func(t *Simulation) {
			r := Standalone(t)
			Start(r)
			in, to := attach(r.Connect(t))
			s, p := r.Connect(t), r.Process.(*SimProcess)
			s.Receiver("slow").Grant(1) // its unsettled message delays the sender's departure
			r.Connect(t).Sender(Named, "slow").Send(Text(""))
			out := s.Sender(Anonymous, to)
			out.AwaitCredit()
			time.AfterFunc(time.Second, p.Drain)
			time.Sleep(3 * time.Second) // the consumer has left
			SendPresettled(out, 10)
			<-p.Ended
			want := 0
			if in.Address == to {
				want = 10
			}
			if p.ReportedLost() != want {
				t.Errorf("%d messages are reported as lost, want %d", p.ReportedLost(), want)
			}
		})
	}
}

// CFG A28e: requests and replies are presettled. The requester leaves first, although its server is older.
func TestStopClosesARequesterBeforeItsServer(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		r := Standalone(t)
		Start(r)
		server, requester, p := r.Connect(t), r.Connect(t), r.Process.(*SimProcess)
		requests, replies := server.Receiver("a"), requester.DynamicReceiver()
		requests.AcceptAll()
		replies.AcceptAll()
		SendPresettled(server.Sender(Anonymous, replies.Address), 1)
		requester.Receiver("slow").Grant(1) // its unsettled message delays the requester's departure
		r.Connect(t).Sender(Named, "slow").Send(Text(""))
		sent := streamThroughStop(Reach(requester, Named, requests), Text(""), p.Drain)
		if got := len(requests.Unread()); got != sent || p.ReportedLost() > 0 {
			t.Errorf("%d of %d requests have arrived, and %d are reported as lost", got, sent, p.ReportedLost())
		}
	})
}

// CFG A28b, A28c: unsettled messages wait for a stalled consumer. They are lost if their sender has closed its link by itself, and
// not if it only answers the close of the drain.
func TestStopTellsAnOrderlyCloseFromAnAnswer(t *testing.T) {
	t.Parallel()
	for name, want := range map[string]int{"an orderly close": 10, "an answer": 0} {
		Simulated(t, name, func(t *Simulation) {
			r := Standalone(t)
			Start(r)
			c, p := leaver{Session: DialAs(t, r.Clients, "sender", AsUnknown).Session()}, r.Process.(*SimProcess)
			behindIdleClients(t, r).Receiver("a")
			out := c.Sender(Named, "a")
			for _, m := range Numbered(10) {
				out.Send(m)
			}
			if want > 0 {
				out.Detach()
			}
			time.AfterFunc(time.Second, p.Drain)
			c.awaitClose()
			c.Conn.Do(func() { c.Conn.Write(0, &amqp.Close{}) })
			<-p.Ended
			if p.ReportedLost() != want {
				t.Errorf("%d messages are reported as lost, want %d", p.ReportedLost(), want)
			}
		})
	}
}
