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
				if hasFrame := Locked(c.Conn, func() bool { return c.Conn.PeerClose != nil }); hasFrame != (cause == "expiry") {
					t.Errorf("a close frame was sent: %v", hasFrame)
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

// CFG A27.
func TestDurationOfSIGTERM(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct {
		name, section string
		unsettled     bool
		least, most   time.Duration
	}{
		{"no queues", "", true, 0, 1100 * time.Millisecond},
		{"idle clients", QueueSection("q"), false, 0, 600 * time.Millisecond},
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

// CFG A28: Proton would stop reading at a close frame.
func TestImmediateStopSendsProtonNoCloseFrame(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		r := Standalone(t)
		port := r.Listen(Attributes{})
		Start(r)
		c := DialAs(t, port, "proton", func(o *amqp.Open) { o.ChannelMax = amqp.Some[uint16](32767) })
		r.Process.Terminate(t)
		c.Await("the end of the stream", func() bool { return c.Err != nil && c.PeerClose == nil })
	})
}

// CFG A28b: the messages of a closed sender wait for a full queue at another router.
func TestStopAwaitsTheBrokers(t *testing.T) {
	t.Parallel()
	for _, consumed := range []bool{true, false} {
		Simulated(t, fmt.Sprint("consumed ", consumed), func(t *Simulation) {
			host := Interior(t, "host", Section("queue", Attributes{"name": "q", "maxCount": 10}))
			access := Interior(t, "access").Join(host)
			Start(host, access)
			access.AwaitOnline(host)
			l := access.Connect(t).Sender(Anonymous, "q")
			for _, m := range Numbered(100) {
				l.Send(m, Presettled)
			}
			l.Conn.Close()
			p, began := access.Process.(*SimProcess), time.Now()
			go p.Terminate(t)
			time.Sleep(7 * time.Second)
			if consumed {
				in := host.Connect(t).Receiver("q")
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
