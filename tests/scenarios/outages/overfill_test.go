package outages

import (
	"fmt"
	"testing"
	"time"

	"qdrouter/amqp"
	. "qdrouter/tests/internal/client"
	. "qdrouter/tests/internal/testbed"
)

func TestOverfillWaitsAtAQuota(t *testing.T) {
	t.Parallel()
	for _, quota := range []string{"maxMemoryPerUser", "maxDiskPerUser"} {
		for _, template := range []string{"queueTemplate", "topicTemplate"} {
			Simulated(t, quota+" "+template, func(t *Simulation) {
				broker := Attributes{"name": "broker", quota: 2_000_000}
				if quota == "maxDiskPerUser" {
					broker["dataDir"] = t.TempDir()
				}
				host := Interior(t, "H", Section("broker", broker), Section(template, Attributes{"prefix": "q", "maxCount": 10}))
				access := Interior(t, "X").Join(host)
				Start(host, access)
				access.AwaitOnline(host)
				in, out := host.Connect(t).Receiver("q.a"), access.Connect(t).Sender(Anonymous, "q.a")
				body := LargeBody(50_000)
				for range 100 {
					out.Send(Durable(body), Presettled)
				}
				time.Sleep(time.Second)
				go access.Process.(*SimProcess).Drain()
				time.Sleep(3 * time.Second)
				for range 100 {
					Accept(in.Fetch(body))
				}
				time.Sleep(10 * time.Second)
			})
		}
	}
}

func TestOverfillResumesWhenAnotherQueueFreesTheQuota(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		host := Interior(t, "H", Section("broker", Attributes{"name": "broker", "maxMemoryPerUser": 2_000_000}),
			Section("queueTemplate", Attributes{"prefix": "q", "maxCount": 10, "durable": false}))
		access := Interior(t, "X").Join(host)
		Start(host, access)
		access.AwaitOnline(host)
		s, body := host.Connect(t), LargeBody(600_000)
		s.Receiver("q.a")
		other := s.Receiver("q.other")
		host.Publish("q.other", body, body)
		out := access.Connect(t).Sender(Anonymous, "q.a")
		for _, m := range Numbered(30) {
			out.Send(m, Presettled)
		}
		time.Sleep(time.Second)
		go access.Process.(*SimProcess).Drain()
		time.Sleep(3 * time.Second)
		host.Agent(t).Await("queue", "q.a", Attributes{"msgDepth": 10})
		Accept(other.Fetch(body))
		time.Sleep(time.Minute)
		host.Agent(t).Await("queue", "q.a", Attributes{"msgDepth": 30})
	})
}

func TestOverfillPassesAnOversizedMessage(t *testing.T) {
	t.Parallel()
	for kind, receivers := range map[string]int{"queue": 1, "topic": 600} {
		Simulated(t, kind, func(t *Simulation) {
			host := Interior(t, "H", Section(kind, Attributes{"name": "q", "maxCount": 10, "maxSize": 1000}))
			access := Interior(t, "X").Join(host)
			Start(host, access)
			access.AwaitOnline(host)
			s := host.Connect(t)
			in := s.Receiver("q")
			for range receivers - 1 {
				s.Receiver("q")
			}
			out := access.Connect(t).Sender(Anonymous, "q")
			for i := range 30 {
				if i == 20 {
					out.Send(Durable(LargeBody(2000)), Presettled)
				}
				out.Send(Durable("a"), Presettled)
			}
			time.Sleep(time.Second)
			access.Process.(*SimProcess).Terminate(t)
			for range 30 {
				Accept(in.Fetch("a"))
			}
		})
	}
}

func TestUnrestrictedEdgeRouterOverfills(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		hub, _ := RestrictingHub(t, Section("queue", Attributes{"name": "q", "maxCount": 10}))
		edge := Edge(t, "E")
		edge.ConnectTo(hub.Group("all", "edge", `"sources": "*", "targets": "*", "managementScope": "network"`))
		Start(hub, edge)
		edge.AwaitOnline(hub)
		out := edge.Connect(t).Sender(Anonymous, "q")
		for _, m := range Numbered(100) {
			out.Send(m, Presettled)
		}
		time.Sleep(time.Second)
		edge.Process.(*SimProcess).Terminate(t)
		hub.Agent(t).Await("queue", "q", Attributes{"msgDepth": 100})
	})
}

// CFG A28c: the close of Qpid JMS only answers the router's, and it then resends its durable message. Proton's close is its own decision.
func TestStopOverfillsOnlyWhatTheClientDoesNotResend(t *testing.T) {
	t.Parallel()
	for _, place := range []string{"interior", "edge"} {
		for _, tt := range []struct {
			name, container string
			waiting         *amqp.Message
			depth           int
		}{
			{"a durable message of Qpid JMS", QpidJMS, Durable("waits"), 1},
			{"a non-durable message of Qpid JMS", QpidJMS, Text("waits"), 2},
			{"a durable message of Proton", "proton", Durable("waits"), 2},
		} {
			Simulated(t, fmt.Sprint(place, ", ", tt.name), func(t *Simulation) {
				queue := Section("queue", Attributes{"name": "q", "maxCount": 1})
				access, host := Interior(t, "access"), Interior(t, "host", queue)
				if place == "edge" {
					host = Edge(t, "host", queue)
				}
				Start(access, host.Join(access))
				access.AwaitOnline(host)
				s, p := DialAs(t, access.Clients, tt.container, AsProton).Session(), access.Process.(*SimProcess)
				out := s.Sender(Anonymous, "q")
				out.Put(Durable("fills the queue"))
				out.Send(tt.waiting)
				time.Sleep(time.Second)
				s.Conn.Batch(func() { // the client's close leaves only after the router's
					go p.Terminate(t)
					s.Conn.Do(func() { s.Conn.Write(0, &amqp.Close{}) })
					leaver{Session: s}.awaitClose()
				})
				<-p.Ended
				time.Sleep(time.Second)
				host.Agent(t).Await("queue", "q", Attributes{"msgDepth": tt.depth})
			})
		}
	}
}
