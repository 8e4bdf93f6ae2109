package resumption

import (
	"fmt"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"qdrouter/amqp"
	"qdrouter/internal/testkit/testsize"
	. "qdrouter/tests/internal/client"
	"qdrouter/tests/internal/rig"
	. "qdrouter/tests/internal/testbed"
)

// QUEUE 9.3: a message that is in flight at a loss is stored once, also if its sender awaits no outcome.
func TestRouterOwnsWhatItHasTaken(t *testing.T) {
	t.Parallel()
	for name, send := range map[string]func(*Sender, *amqp.Message){
		"presettled":    func(l *Sender, m *amqp.Message) { l.Send(m, Presettled) },
		"settled later": func(l *Sender, m *amqp.Message) { l.Send(m).Settle(nil) },
		"closed":        func(l *Sender, m *amqp.Message) { l.Send(m); l.Conn.Close() },
		"presettled, cut": func(l *Sender, m *amqp.Message) {
			l.Send(m, Presettled)
			time.Sleep(100 * time.Millisecond)
			l.Conn.Cut()
		},
	} {
		for _, kind := range SenderKinds {
			for _, size := range []int{10, 300_000} {
				for _, lost := range []string{"message", "outcome"} {
					Simulated(t, fmt.Sprintf("%s/%s/%d/%s", name, kind, size, lost), func(t *Simulation) {
						host, access := StartHostAndAccess(t, nil)
						l := access.Connect(t).Sender(kind, "q")
						l.Put(Durable("first"))
						from, to := access, host
						if lost == "outcome" {
							from, to = host, access
						}
						reset := t.LoseTraffic(from, to)
						send(l, Durable(LargeBody(size)))
						time.Sleep(200 * time.Millisecond)
						reset()
						time.Sleep(30 * time.Second)
						host.Connect(t).Receiver("q").ExpectOnly("first", LargeBody(size))
					})
				}
			}
		}
	}
}

// QUEUE 3.3
func TestFullQueueKeepsThePromiseOfCredit(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		r := Standalone(t, Section("queue", Attributes{"name": "q", "maxCount": 20}))
		Start(r)
		idle, other := r.Connect(t).Sender(Named, "q"), r.Connect(t).Sender(Named, "q")
		idle.AwaitCredit()
		credit := Locked(idle.Conn, idle.Credit)
		SendPresettled(other, 17)
		time.Sleep(time.Minute)
		SendPresettled(idle, credit)
		idle.ExpectNoCredit()
		idle.Conn.Close()
		time.Sleep(10 * time.Minute)
		in := r.Connect(t).Receiver("q")
		in.AcceptAll()
		in.Receive(17 + credit)
	})
}

// QUEUE 3.3: together, the senders have credit for several times the router's memory. Each message is stored, or its sender is told.
func TestAllSendersUseTheirCreditAtOnce(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		const connections, links, each, size, memory = 20, 500, 2, 2000, 16 << 20
		r := Standalone(t, Section("queue", Attributes{"name": "q", "flowStopCount": 1, "flowResumeCount": 1, "maxSize": 0}))
		r.Settings = Attributes{"messageMemory": memory}
		Start(r)
		var senders []*Sender
		for range connections {
			senders = append(senders, AttachSenders(r.Connect(t), "q", links)...)
		}
		time.Sleep(5 * time.Second)
		senders[0].Put(Numbered(2)...)
		time.Sleep(time.Second)
		for i, l := range senders {
			for range each {
				l.Buffer(Text(fmt.Sprintf("%*d", size, i)), Presettled)
			}
		}
		time.Sleep(10 * time.Second)
		used, _ := strconv.Atoi(fmt.Sprint(r.Query(t, "router", "messageMemoryUsed")[0]["messageMemoryUsed"]))
		if used > memory || used < memory/4 {
			t.Errorf("%d bytes are used", used)
		}
		in := r.Connect(t).Receiver("q")
		in.AcceptAll()
		time.Sleep(10 * time.Second)
		stored := map[string]int{}
		for _, d := range in.Receive(Locked(in.Conn, func() int { return len(in.Inbox) })) {
			stored[strings.TrimSpace(d.Body())]++
		}
		for i, l := range senders {
			if stored[fmt.Sprint(i)] < each {
				l.ExpectDetach(amqp.ErrCondResourceLimitExceeded)
			}
		}
	})
}

// QUEUE 3.3: each of 10,000 senders goes on until it has used all its credit, or its session's window or a detach has stopped it.
func TestMemoryIsBoundedWhileSendersExhaustTheirCredit(t *testing.T) {
	t.Parallel()
	testsize.Long(t)
	for _, connections := range []int{20, 500} {
		Simulated(t, fmt.Sprint(connections, " connections"), func(t *Simulation) {
			const memory = 16 << 20
			r := Standalone(t, Section("queue", Attributes{"name": "q", "flowStopCount": 1, "flowResumeCount": 1, "maxSize": 0}))
			r.Settings = Attributes{"messageMemory": memory}
			Start(r)
			var senders []*Sender
			for range connections {
				senders = append(senders, AttachSenders(r.Connect(t), "q", 10_000/connections)...)
			}
			time.Sleep(5 * time.Second)
			senders[0].Put(Numbered(2)...)
			time.Sleep(time.Second)
			m, peak := Text(strings.Repeat("x", 500)), 0
			for len(senders) > 0 {
				senders = slices.DeleteFunc(senders, func(l *Sender) bool {
					if Locked(l.Conn, func() bool { return l.PeerDetach != nil || l.Credit() == 0 }) {
						return true
					}
					d := l.Buffer(m, Presettled)
					return Locked(l.Conn, func() bool { return d.Offset == 0 })
				})
				peak = max(peak, int(rig.Number(r.Query(t, "router", "messageMemoryUsed")[0]["messageMemoryUsed"])))
			}
			if peak > memory || peak < memory/2 {
				t.Errorf("up to %d of %d bytes were used", peak, memory)
			}
		})
	}
}

// QUEUE 9.3
func TestPresettledMessagesInDoubtOutlastAnOutage(t *testing.T) {
	t.Parallel()
	for _, kind := range SenderKinds {
		Simulated(t, string(kind), func(t *Simulation) {
			host, access := StartHostAndAccess(t, nil)
			l := access.Connect(t).Sender(kind, "q")
			l.Put(Durable("first"))
			reset := t.LoseTraffic(access, host)
			l.Send(Durable("second"), Presettled)
			time.Sleep(time.Second)
			KillAndWait(host)
			reset()
			time.Sleep(2 * time.Minute)
			Start(host)
			in := host.Connect(t).Receiver("q")
			in.AcceptAll()
			in.Expect("first", "second")
		})
	}
}

// QUEUE 9.3: they take over half of the memory, so they must wait in it only once.
func TestWaitingMessagesMayFillTheMemory(t *testing.T) {
	t.Parallel()
	for _, kind := range SenderKinds {
		for _, c := range []struct{ senders, each, size int }{{32, 32, 8000}, {40, 1, 200_000}, {2, 2, 700_000}} {
			Simulated(t, fmt.Sprint(kind, c), func(t *Simulation) {
				r := Standalone(t, Section("queue", Attributes{"name": "q", "flowStopCount": 1, "flowResumeCount": 1, "maxSize": 0}))
				r.Settings = Attributes{"messageMemory": "16M"}
				Start(r)
				var senders []*Sender
				for range c.senders {
					senders = append(senders, r.Connect(t).Sender(kind, "q"))
				}
				senders[0].Put(Numbered(2)...)
				time.Sleep(time.Second)
				for _, l := range senders {
					l.Send(Text("short"), Presettled)
					for range c.each {
						l.Send(Text(strings.Repeat("x", c.size)), Presettled)
					}
					time.Sleep(20 * time.Millisecond)
				}
				time.Sleep(time.Minute)
				in := r.Connect(t).Receiver("q")
				in.AcceptAll()
				in.Receive(2 + c.senders*(1+c.each))
			})
		}
	}
}

// QUEUE 9.3
func TestReconnectedSenderKeepsItsOrder(t *testing.T) {
	t.Parallel()
	for _, obstacle := range []string{"full queue", "outage"} {
		Simulated(t, obstacle, func(t *Simulation) {
			const connections, each = 6, 200
			host, access := StartHostAndAccess(t, nil, Section("queue", Attributes{"name": "small", "maxCount": 10}))
			access.Connect(t).Sender(Named, "small").Put(Durable("0"), Durable("1"))
			if obstacle == "outage" {
				KillAndWait(host)
			}
			bodies := Numbers(0, 2+connections*each)
			for part := range slices.Chunk(bodies[2:], each) {
				l := DialAs(t, access.Clients, "producer").Session().Sender(Anonymous, "small")
				for _, body := range part {
					l.Send(Durable(body), Presettled)
				}
				DialAs(t, access.Clients, "producer").Session().Sender(Named, "small").Conn.Close() // it gives up its place
				time.Sleep(time.Second)
				l.Conn.Cut()
				time.Sleep(time.Second)
			}
			if obstacle == "outage" {
				Start(host)
			}
			in := host.Connect(t).Receiver("small")
			in.AcceptAll()
			in.Expect(bodies...)
		})
	}
}

// QUEUE 3.3: clients that keep at most 50 and 15 messages unsettled take a queue with a stop count of 100 no further than 165.
func TestStoppedQueueKeepsItsBound(t *testing.T) {
	t.Parallel()
	for _, kind := range SenderKinds {
		for _, place := range []string{"host", "access"} {
			Simulated(t, fmt.Sprint(kind, "/", place), func(t *Simulation) {
				host, at := StartHostAndAccess(t, nil, Section("queue", Attributes{"name": "small", "flowStopCount": 100, "flowResumeCount": 50}))
				if place == "host" {
					at = host
				}
				senders := map[int]*Sender{50: at.Connect(t).Sender(kind, "small"), 15: at.Connect(t).Sender(kind, "small")}
				unsettled := map[int][]*Delivery{}
				in := host.Connect(t).Receiver("small")
				for cycle := range 3 {
					for range 500 {
						for capacity, l := range senders {
							l.Conn.Do(func() { unsettled[capacity] = slices.DeleteFunc(unsettled[capacity], (*Delivery).Answered) })
							for len(unsettled[capacity]) < capacity && Locked(l.Conn, l.Credit) > 0 {
								unsettled[capacity] = append(unsettled[capacity], l.Send(Text("m")))
							}
						}
						time.Sleep(10 * time.Millisecond)
					}
					depth := 0
					for _, row := range host.Query(t, "queue", "msgDepth") {
						depth += int(rig.Number(row["msgDepth"]))
					}
					if depth <= 100 || depth > 165 {
						t.Fatalf("cycle %d: the queue has %d messages, want 101 to 165", cycle, depth)
					}
					in.Grant(depth - 49)
					Accept(in.Receive(depth - 49)...)
				}
			})
		}
	}
}
