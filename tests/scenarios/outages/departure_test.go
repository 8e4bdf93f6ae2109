package outages

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"qdrouter/amqp"
	. "qdrouter/tests/internal/client"
	. "qdrouter/tests/internal/testbed"
)

// A leaver is a client that is about to be sent away. Its router has the queues "in", with the messages 0 to 99, and "out".
type leaver struct {
	*Session
	t       *Simulation
	process *SimProcess
	dismiss func() // starts the departure
}

func (c leaver) isClosed() bool {
	return Locked(c.Conn, func() bool { return c.Conn.Err != nil || c.Conn.PeerClose != nil })
}

func (c leaver) awaitClose() { _ = c.Conn.Wait(func() bool { return false }) }

// try sends a message, and returns nil if there is no credit or connection.
func (c leaver) try(l *Sender, m *amqp.Message, options ...SendOption) *Delivery {
	d := l.Prepare(m, options...)
	sent := !c.isClosed()
	c.Conn.Do(func() { sent = sent && d.TryWriteTransfer(&amqp.Transfer{}, d.Payload) })
	if !sent {
		return nil
	}
	return d
}

// moveUntilClosed moves messages in transactions that outlast the departure, and returns their number and the commit that has not succeeded.
func (c leaver) moveUntilClosed() (moved int, last *Delivery) {
	in, out, controller := c.Receiver("in"), c.Sender(Named, "out"), c.Controller()
	in.Grant(100)
	prefetched := in.Receive(100)
	c.dismiss()
	for ; ; moved++ {
		x := controller.Declare()
		x.Acknowledge(prefetched[moved])
		time.Sleep(150 * time.Millisecond)
		x.Post(out, Durable(""))
		last = controller.Send(Command(amqp.CodeDischarge, x.ID, false))
		err := c.Conn.Wait(last.Answered)
		if err != nil || last.Outcome().Code != amqp.CodeAccepted {
			return moved, last
		}
	}
}

// crossClose has frames of each kind in flight at the close.
func (c leaver) crossClose() {
	in, out, x := c.Receiver("in"), c.Sender(Named, "out"), c.Controller().Declare()
	d := in.Fetch("0")
	x.Post(out, Durable("rolled back"))
	c.Conn.Batch(func() {
		out.Send(Durable("resent"))
		out.Send(Durable(LargeBody(50_000)))
		out.Send(Text("not durable"))
		out.Send(Text(LargeBody(50_000)))
		x.Controller.Send(Command(amqp.CodeDischarge, x.ID, false))
		out.Send(Durable("presettled"), Presettled)
		Accept(d)
		c.dismiss()
		c.awaitClose()
	})
}

// departureCases each return the number of messages that the client has reason to think consumed and stored.
var departureCases = []struct {
	name, container string
	run             func(c leaver) (consumed, stored int)
}{
	{"an idle client leaves at once", "app", func(c leaver) (int, int) {
		c.Sender(Named, "out").AwaitCredit()
		c.Receiver("out").Grant(10)
		c.Controller().Declare()
		c.dismiss()
		time.Sleep(300 * time.Millisecond)
		if !c.isClosed() {
			c.t.Error("the connection is still open")
		}
		return 0, 0
	}},
	{"an open transaction gets credit, and its drain an answer", QpidJMS, func(c leaver) (int, int) {
		in, out, x := c.Receiver("in"), c.Sender(Named, "out"), c.Controller().Declare()
		x.Acknowledge(in.Fetch("0"))
		c.dismiss()
		time.Sleep(200 * time.Millisecond)
		in.Check(in.Drain(10), nil)
		for range 600 {
			out.Send(Durable(""), x.Enlist)
		}
		x.Commit()
		return 1, 600
	}},
	{"a commit that has started is answered", QpidJMS, func(c leaver) (int, int) {
		x := c.Controller().Declare()
		x.Post(c.Sender(Named, "out"), Durable(""))
		c.dismiss()
		c.process.Hiccup.Store(int64(2500 * time.Millisecond))
		x.Commit()
		return 0, 1
	}},
	{"Qpid JMS is cut in a commit that has not started", QpidJMS, func(c leaver) (int, int) {
		moved, last := c.moveUntilClosed()
		if moved == 0 || Locked(c.Conn, last.Answered) {
			c.t.Errorf("%d commits have succeeded; want some, and then one without an answer", moved)
		}
		return moved, moved
	}},
	{"another library learns that it has not started", "app", func(c leaver) (int, int) {
		moved, last := c.moveUntilClosed()
		ExpectRolledBackBy(c.t, "closing the connection", last.Outcome())
		return moved, moved
	}},
	{"a presettled message in mid-transfer is awaited", "app", func(c leaver) (int, int) {
		d := c.Sender(Named, "out").Prepare(Durable(LargeBody(50_000)), Presettled)
		d.SendUpTo(1000)
		c.dismiss()
		for i := range 13 { // for longer than an expired token's time for outcomes
			time.Sleep(200 * time.Millisecond)
			d.SendUpTo(2000 * (i + 1))
		}
		d.Finish()
		return 0, 1
	}},
	{"frames of Qpid JMS cross the close", QpidJMS, func(c leaver) (int, int) { c.crossClose(); return 1, 3 }},
	{"frames of another library cross the close", "app", func(c leaver) (int, int) { c.crossClose(); return 1, 1 }},
	{"a sender that always awaits an outcome gets one for all that is stored", "app", func(c leaver) (_, stored int) {
		out := c.Sender(Named, "out")
		c.dismiss()
		var sent []*Delivery
		for ; !c.isClosed(); time.Sleep(30 * time.Millisecond) {
			c.process.Hiccup.Store(int64(100 * time.Millisecond))
			sent = append(sent, c.try(out, Durable("")))
		}
		return 0, len(slices.DeleteFunc(sent, func(d *Delivery) bool { return d == nil || !Locked(c.Conn, d.Answered) }))
	}},
}

// CFG A28a: each case, for each cause and at both kinds of listener.
func TestDeparture(t *testing.T) {
	t.Parallel()
	for _, cause := range []string{"SIGTERM", "drain", "reconnect", "expiry"} {
		for _, tt := range departureCases {
			ForBothRoles(t, cause+"/"+tt.name, func(t *Simulation, role string) {
				r := Interior(t, "R", ProviderKey.Section(t, "corp"), StoreSection(t), QueueSection("in"), QueueSection("out"))
				port := r.Listen(Attributes{"name": "apps", "role": role, "authenticatePeer": "yes", "tokenIssuer": "corp"})
				Start(r)
				r.Publish("in", Numbers(0, 100)...)
				p, agent, lifetime := r.Process.(*SimProcess), r.Agent(t), time.Hour
				if cause == "expiry" {
					lifetime = 5 * time.Second
				}
				at := time.Now().Add(6*time.Second - 1).Truncate(time.Second)
				c := leaver{LoginWith(t, port, "", TokenFor("alice", lifetime), tt.container).Session(), t, p, func() {
					time.Sleep(time.Until(at) - 10*time.Millisecond)
				}}
				start := map[string]func(){
					"SIGTERM": func() { p.Terminate(t) }, "drain": p.Drain, "expiry": Nothing,
					"reconnect": func() { agent.MustCreate("reconnect", "all", Attributes{"listener": "apps"}) },
				}
				time.AfterFunc(time.Until(at), start[cause])
				consumed, stored := tt.run(c)
				c.awaitClose()
				if Locked(c.Conn, func() bool { return c.Conn.PeerClose == nil }) {
					t.Error("no close frame was sent")
				}
				if cause == "SIGTERM" || cause == "drain" {
					<-p.Ended
					Start(r)
				}
				time.Sleep(2 * time.Second)
				r.Agent(t).Await("queue", "in", Attributes{"msgDepth": 100 - consumed})
				r.Agent(t).Await("queue", "out", Attributes{"msgDepth": stored})
			})
		}
	}
}

// CFG A28a: wherever the stop falls in a transaction of 5 s, Qpid JMS is closed in a commit. Otherwise it would commit its prefetch twice.
func TestStopAwaitsTheCommitOfALongTransaction(t *testing.T) {
	t.Parallel()
	const length = 5 * time.Second
	for _, cause := range []string{"SIGTERM", "drain"} {
		for _, due := range []time.Duration{100, 700, 1500, 2400, 4900} {
			due *= time.Millisecond
			ForBothRoles(t, fmt.Sprint(cause, " ", due, " before a commit"), func(t *Simulation, role string) {
				r := Standalone(t, QueueSection("in"))
				port := r.Listen(Attributes{"role": role})
				Start(r)
				r.Publish("in", Numbers(0, 3)...)
				c, p := leaver{Session: DialAs(t, port, QpidJMS).Session()}, r.Process.(*SimProcess)
				in, controller := c.Receiver("in"), c.Controller()
				in.Grant(3)
				time.AfterFunc(length-due, map[string]func(){"SIGTERM": func() { p.Terminate(t) }, "drain": p.Drain}[cause])
				for _, d := range in.Receive(3) {
					x := controller.Declare()
					time.Sleep(length)
					if c.isClosed() {
						t.Fatalf("the connection was closed in transaction %s", d.Body())
					}
					x.Acknowledge(d)
					commit := controller.Send(Command(amqp.CodeDischarge, x.ID, false))
					err := c.Conn.Wait(commit.Answered)
					if err != nil {
						break
					}
				}
				<-p.Ended
			})
		}
	}
}

// CFG A28d: the failover takes less than the time between two messages, and no message is left in doubt.
func TestDrainKeepsAnEdgeRouterReachable(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct {
		address string
		work    time.Duration // for each message
		mayMiss int
	}{
		{"all", 0, 1}, {"all", 100 * time.Millisecond, 1}, {"work", 0, 1},
		{"work", 100 * time.Millisecond, 5}, {"work", time.Second, 30}, // new work is released while the last is finished
	} {
		Simulated(t, fmt.Sprint(tt.address, " ", tt.work), func(t *Simulation) {
			multicast := Section("address", Attributes{"prefix": "all", "distribution": "multicast"})
			source := Interior(t, "A", multicast)
			first, second := Interior(t, "B", multicast).Join(source), Interior(t, "C", multicast).Join(source)
			site := Edge(t, "E", multicast).Join(first, second)
			Start(source, first, site)
			first.AwaitNeighbours(site)
			Start(second)
			second.AwaitNeighbours(site)
			in, out := site.Connect(t).Receiver(tt.address), source.Connect(t).Sender(Anonymous, tt.address)
			in.Grant(1000)
			reports, reporter := source.Connect(t).Receiver("reports"), site.Connect(t).Sender(Anonymous, "reports")
			reports.Grant(1000)
			time.Sleep(5 * time.Second)
			p := first.Process.(*SimProcess)
			time.AfterFunc(time.Second, p.Drain)
			var sent []*Delivery
			received := 0
			for _, m := range Numbered(200) {
				sent = append(sent, out.Send(m))
				reporter.Send(m, Presettled)
				time.Sleep(10 * time.Millisecond)
				for _, d := range in.Unread() {
					received++
					time.AfterFunc(tt.work, func() { Accept(d) })
				}
				time.Sleep(30 * time.Millisecond)
			}
			<-p.Ended
			if lost := len(sent) - len(reports.Unread()); lost > 1 {
				t.Errorf("%d messages from the edge router are lost, want at most the one in flight", lost)
			}
			if missed := len(sent) - received; missed < 0 || missed > tt.mayMiss {
				t.Errorf("the edge router has missed %d messages, want at most %d", missed, tt.mayMiss)
			}
			for i, d := range sent {
				if got := d.Outcome(); got.Code == amqp.CodeModified && tt.address == "work" {
					t.Errorf("message %d has the outcome %v", i, got)
				}
			}
		})
	}
}

// CFG A27.
func TestDurationOfSIGTERM(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct {
		name, section string
		unsettled     bool
		least, most   time.Duration
	}{
		{"no queues", "", true, 0, 1100 * time.Millisecond},
		{"idle clients", MemoryQueueSection("q"), false, 0, 600 * time.Millisecond},
		{"a consumer that never settles", QueueSection("q"), true, 3 * time.Second, 6 * time.Second},
	} {
		Simulated(t, tt.name, func(t *Simulation) {
			r := Standalone(t, tt.section)
			Start(r)
			for range 50 {
				r.Connect(t).Receiver("q").Grant(1)
			}
			if l := r.Connect(t).Sender(Named, "q"); tt.unsettled {
				l.Send(Text(""))
			}
			time.Sleep(time.Second)
			began := time.Now()
			r.Process.Terminate(t)
			if took := time.Since(began); took < tt.least || took > tt.most {
				t.Errorf("the stop took %v, want %v to %v", took, tt.least, tt.most)
			}
		})
	}
}

// CFG A28, A28a: Proton would stop reading at a close frame. Qpid JMS, which has the same channel-max, needs the frame if its own close is
// in flight. rhea reports the frame as an error, which a drain avoids.
func TestWhichLibrariesGetACloseFrame(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct{ name, role, section string }{
		{"immediate stop", "normal", ""}, {"drain", "normal", QueueSection("q")}, {"drain of a broker", "broker", QueueSection("q")},
	} {
		Simulated(t, tt.name, func(t *Simulation) {
			r := Standalone(t, tt.section)
			port := r.Listen(Attributes{"role": tt.role})
			Start(r)
			getsFrame := map[*Conn]bool{DialAs(t, port, "proton", AsProton): false, DialAs(t, port, QpidJMS, AsProton): true, Dial(t, port): true}
			getsFrame[DialAs(t, port, "rhea", AsUnknown, func(o *amqp.Open) { o.MaxFrameSize.Set = false })] = tt.name == "immediate stop"
			time.Sleep(time.Second)
			r.Process.Terminate(t)
			time.Sleep(time.Second)
			for c, want := range getsFrame {
				c.Await(fmt.Sprintf("the end of %s, with a close frame: %v", c.Container, want), func() bool {
					return c.Err != nil && (c.PeerClose != nil) == want
				})
			}
		})
	}
}

// CFG A28b: the messages of a closed sender wait for a full queue, which a restricted edge router cannot overfill.
func TestStopAwaitsTheBrokers(t *testing.T) {
	t.Parallel()
	for _, consumed := range []bool{true, false} {
		Simulated(t, fmt.Sprint("consumed ", consumed), func(t *Simulation) {
			host, port := RestrictingHub(t, Section("queue", Attributes{"name": "site/q", "maxCount": 10}))
			access := Edge(t, "E")
			access.ConnectTo(port)
			Start(host, access)
			access.AwaitOnline(host)
			l := access.Connect(t).Sender(Anonymous, "site/q")
			for _, m := range Numbered(100) {
				l.Send(m, Presettled)
			}
			l.Conn.Close()
			p, began := access.Process.(*SimProcess), time.Now()
			go p.Terminate(t)
			time.Sleep(7 * time.Second)
			if consumed {
				in := host.Connect(t).Receiver("site/q")
				for _, body := range Numbers(0, 100) {
					Accept(in.Fetch(body))
				}
			}
			<-p.Ended
			log, took := strings.Join(p.Log(), "\n"), time.Since(began)
			if took > 10*time.Second || strings.Contains(log, "Drain finished") != consumed || strings.Contains(log, "Drain failed") == consumed {
				t.Errorf("the stop took %v, with the log:\n%s", took, log)
			}
		})
	}
}

// CFG A28a: a request has been accepted, and its reply takes a moment.
func TestDepartureAwaitsAReply(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		far := Interior(t, "far")
		near := Interior(t, "near").Join(far)
		Start(far, near)
		service, caller := far.Connect(t), near.Connect(t)
		requests, replies := service.Receiver("service"), caller.DynamicReceiver()
		out := service.Sender(Named, replies.Answer.Source.Address.V)
		out.AwaitCredit()
		caller.Sender(Named, "service").Send(Text("request"))
		Accept(requests.Fetch("request"))
		go near.Process.(*SimProcess).Drain()
		time.Sleep(700 * time.Millisecond)
		out.Send(Text("reply"))
		Accept(replies.Fetch("reply"))
	})
}

// CFG A28a: JMS takes its replies from a temporary queue.
func TestDepartureAwaitsAReplyAtATemporaryQueue(t *testing.T) {
	t.Parallel()
	ForBothRoles(t, "reconnect", func(t *Simulation, role string) {
		r := Interior(t, "R", QueueSection("q"))
		port := r.Listen(Attributes{"name": "apps", "role": role})
		other := r.Listen(Attributes{"role": role})
		Start(r)
		service, caller := dialLeaver(t, other), dialLeaver(t, port)
		name := caller.Temporary("temporary-queue")
		replies, out := caller.Receiver(name), service.Sender(Named, name)
		caller.Sender(Named, "q").Send(Text("request"))
		Accept(service.Receiver("q").Fetch("request"))
		r.Agent(t).MustCreate("reconnect", "all", Attributes{"listener": "apps"})
		time.Sleep(500 * time.Millisecond)
		out.Send(Text("reply"))
		Accept(replies.Fetch("reply"))
	})
}

func dialLeaver(t *Simulation, port int) leaver {
	return leaver{Session: DialAs(t, port, fmt.Sprint("app", port), func(*amqp.Open) {}).Session(), t: t}
}

// SEC 8.5: a token expires while a reconnect waits for a commit.
func TestExpiryShortensADeparture(t *testing.T) {
	t.Parallel()
	ForBothRoles(t, "commit", func(t *Simulation, role string) {
		r := Interior(t, "R", ProviderKey.Section(t, "corp"), StoreSection(t), QueueSection("q"))
		port := r.Listen(Attributes{"name": "apps", "role": role, "authenticatePeer": "yes", "tokenIssuer": "corp"})
		Start(r)
		c := leaver{Session: LoginWith(t, port, "", TokenFor("alice", 2*time.Second), "app").Session()}
		x := c.Controller().Declare()
		x.Post(c.Sender(Named, "q"), Durable(""))
		r.Process.(*SimProcess).Hiccup.Store(int64(9 * time.Second))
		x.Controller.Send(Command(amqp.CodeDischarge, x.ID, false))
		r.Agent(t).MustCreate("reconnect", "all", Attributes{"listener": "apps"})
		time.Sleep(7 * time.Second)
		if !c.isClosed() {
			t.Error("the connection is still open")
		}
		time.Sleep(3 * time.Second)
	})
}

// A leader's handover leaves time for the clients of its normal listeners.
func TestSlowHandoverLeavesTimeForClients(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		c, ports := NewCluster(t, []string{QueueSection("q")}), map[*Router]int{}
		for _, r := range c.Members {
			ports[r] = r.Listen(Attributes{"role": "broker"})
		}
		Start(c.Members...)
		leader := c.AwaitLeader()
		AwaitMesh(c.Members...)
		leader.Publish("q", "unsettled")
		normal := DialAs(t, leader.Clients, "proton", AsProton).Session()
		normal.Receiver("q").Fetch("unsettled")
		direct := dialLeaver(t, ports[leader])
		direct.Sender(Named, "q").Prepare(Durable(LargeBody(50_000)), Presettled).SendUpTo(1000)
		time.Sleep(time.Second)
		leader.Process.Terminate(t)
		if log := strings.Join(leader.Process.(*SimProcess).Log(), "\n"); !strings.Contains(log, "Drain finished") {
			t.Errorf("the drain has not finished:\n%s", log)
		}
		normal.Conn.Await("a departure without a close frame", func() bool { return normal.Conn.Err != nil && normal.Conn.PeerClose == nil })
	})
}

// CFG A28c.
func TestStopOverfillsAQueue(t *testing.T) {
	t.Parallel()
	for _, place := range []string{"normal", "broker", "relayed", "leader", "follower"} {
		for _, tt := range []struct {
			entity, limit string
			value         int
			named         bool
		}{
			{"queue", "maxCount", 10, false}, {"queue", "maxSize", 200, false}, {"queue", "maxSize", 200, true},
			{"queue", "flowStopCount", 10, true}, {"topic", "maxCount", 10, false}, {"topic", "maxSize", 200, true},
		} {
			if tt.entity == "topic" && place != "relayed" { // the subscriber must outlast the stop
				continue
			}
			Simulated(t, fmt.Sprint(place, tt), func(t *Simulation) {
				stopping, host, port := startForOverfill(t, place, Section(tt.entity, Attributes{"name": "full", tt.limit: tt.value}))
				var in *Receiver
				if tt.entity == "topic" {
					in = host.Connect(t).Receiver("full")
				}
				c, kind := dialLeaver(t, port), Anonymous
				if tt.named {
					kind = Named
				}
				l, sent := c.Sender(kind, "full"), 0
				l.AwaitCredit()
				for ; sent < 100 && Locked(c.Conn, l.Credit) > 0; sent++ {
					l.Send(Durable(fmt.Sprint(sent)), Presettled)
					if sent == 30 {
						time.Sleep(2 * time.Second) // the broker revokes its credit
					}
				}
				p, began := stopping.Process.(*SimProcess), time.Now()
				p.Terminate(t)
				if log, took := strings.Join(p.Log(), "\n"), time.Since(began); took > 5*time.Second || !strings.Contains(log, "Drain finished") {
					t.Errorf("the stop took %v, with the log:\n%s", took, log)
				}
				Start(stopping)
				if in == nil {
					in = host.Connect(t).Receiver("full")
				}
				for _, body := range Numbers(0, sent) {
					Accept(in.Fetch(body))
				}
			})
		}
	}
}

// startForOverfill returns the router that will stop, one for the consumer, and the sender's port.
func startForOverfill(t *Simulation, place, section string) (stopping, host *Router, port int) {
	switch place {
	case "leader":
		stopping, host = StartLeaderAndFollower(t, section)
	case "follower":
		host, stopping = StartLeaderAndFollower(t, section)
	case "relayed":
		host = Interior(t, "host", section)
		relay := Interior(t, "relay").Join(host)
		stopping = Edge(t, "edge").Join(relay)
		Start(host, relay, stopping)
		stopping.AwaitOnline(host)
	default:
		host = Interior(t, "host", StoreSection(t), section)
		port = host.Listen(Attributes{"role": place})
		Start(host)
		return host, host, port
	}
	return stopping, host, stopping.Clients
}

// CFG A28c: flow control withholds the outcomes of an anonymous sender, whose messages are stored.
func TestStopSendsWithheldOutcomes(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		r := Standalone(t, StoreSection(t), Section("queue", Attributes{"name": "q", "flowStopCount": 1, "flowResumeCount": 1}))
		port := r.Listen(Attributes{"role": "broker"})
		Start(r)
		s := Dial(t, port).Session()
		l := s.Sender(Anonymous, "q")
		l.Put(Durable("first"))
		held := s.Receiver("q").Fetch("first") // it keeps the client in the first phase
		l.Send(Durable("second"))
		last := l.Send(Durable("third"))
		time.Sleep(time.Second)
		p := r.Process.(*SimProcess)
		go p.Terminate(t)
		time.Sleep(time.Second)
		Accept(held)
		last.ExpectOutcome(amqp.CodeAccepted)
		<-p.Ended
	})
}

// SEC 9.5.
func TestDrainForwardsALimitedBacklog(t *testing.T) {
	t.Parallel()
	for drained, senders := range map[string]int{"R": 20, "E": 1} {
		Simulated(t, drained, func(t *Simulation) {
			r, site, host := Interior(t, "R", append(LimitedPolicy(`"maxMessagesPerSecond": 10`), QueueSection("q"))...), Edge(t, "E"), Interior(t, "H")
			r.WithUsers("limited")
			site.ConnectTo(r.Listen(Attributes{"role": "edge", "policyVhost": "limited"}))
			Start(host, r.Join(host), site)
			consumer := host.Connect(t).Receiver("service")
			consumer.AcceptAll()
			for range senders {
				l := site.Connect(t).Sender(Named, "service")
				for _, m := range Numbered(200) {
					l.Send(m, Presettled)
				}
			}
			time.Sleep(time.Second)
			map[string]*Router{"R": r, "E": site}[drained].Process.(*SimProcess).Drain()
			consumer.Receive(200 * senders)
		})
	}
}

// The clients of a listener of role broker can return only to the next leader.
func TestSlowClientDoesNotDelayTheHandoverForBrokerClients(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		c, ports := NewCluster(t, []string{QueueSection("q")}), map[*Router]int{}
		for _, r := range c.Members {
			ports[r] = r.Listen(Attributes{"role": "broker"})
		}
		Start(c.Members...)
		leader := c.AwaitLeader()
		Dial(t, ports[leader]).Session().Sender(Named, "q").Put(Durable("never settled"))
		leader.Connect(t).Receiver("q").Fetch("never settled")
		p := leader.Process.(*SimProcess)
		go p.Terminate(t)
		time.Sleep(4 * time.Second)
		if p.Leads("broker") {
			t.Error("the leader still waits for the slow client")
		}
		<-p.Ended
	})
}
