package rates

import (
	"bytes"
	"fmt"
	"slices"
	"testing"
	"time"

	"qdrouter/amqp"
	. "qdrouter/tests/internal/client"
	"qdrouter/tests/internal/simnet"
	. "qdrouter/tests/internal/testbed"
)

// These tests cover the messages that return to their sender's buffer when a broker link ends before it has sent them (QUEUE 9.3).

// A large message is on its way to one shard while the backlog for the other, which is paused, returns.
func TestUnsentMessagesLeaveAStreamWhole(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		n := StartGroupShards(t, Attributes{"flowStopCount": 25, "flowResumeCount": 20})
		l := n.Hub.Connect(t).Sender(Anonymous, "q")
		for i := range 56 {
			if l.Send(InGroup(n.Groups[0], fmt.Sprint(i)), Presettled); i == 25 {
				time.Sleep(5 * time.Second)
			}
		}
		large := l.Prepare(InGroup(n.Groups[1], LargeBody(600<<10)))
		large.SendUpTo(300 << 10)
		time.Sleep(time.Second)
		n.Shards[0].Process.Terminate(t)
		time.Sleep(time.Second)
		large.SendUpTo(400 << 10)
		Start(n.Shards[0])
		time.Sleep(15 * time.Second)
		t.Network.Reset(simnet.Between("H", "B"))
		time.Sleep(100 * time.Millisecond)
		large.Finish()
		in := n.Hub.Connect(t).Receiver("q")
		in.AcceptAll()
		large.ExpectOutcome(amqp.CodeAccepted)
		if !slices.ContainsFunc(in.Receive(57), func(d *Delivery) bool { return bytes.HasSuffix(d.Payload, large.Payload[1000:]) }) {
			t.Error("the large message has not arrived whole")
		}
	})
}

func TestUnsentMessagesKeepTheirGroupsInOrder(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		n := StartGroupShards(t, Attributes{"flowStopCount": 25, "flowResumeCount": 20})
		l := n.Edge.Connect(t).Sender(Anonymous, "q")
		var want, got [2][]string
		for i := range 40 {
			if i == 26 {
				time.Sleep(5 * time.Second)
			}
			for g := range want {
				want[g] = append(want[g], fmt.Sprint(g, "-", i))
				l.Send(InGroup(n.Groups[g], want[g][i]), func(d *Delivery) { d.Presettled = i%2 == 1 })
			}
		}
		time.Sleep(time.Second)
		t.Network.Reset(simnet.Between("H", "E"))
		time.Sleep(20 * time.Second)
		in := n.Hub.Connect(t).Receiver("q")
		in.AcceptAll()
		for _, body := range Bodies(in.Receive(80)) {
			got[body[0]-'0'] = append(got[body[0]-'0'], body)
		}
		if !slices.Equal(got[0], want[0]) || !slices.Equal(got[1], want[1]) {
			t.Errorf("got %v, want %v", got, want)
		}
	})
}

func TestUnsentMessagesFollowOneInDoubt(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		r, site := newLimitedRouter(t, "edge", `"maxMessagesPerSecond": 5`), Edge(t, "E")
		site.ConnectTo(r.port)
		r.startFor("q", site)
		l := site.Connect(t).Sender(Anonymous, "q")
		l.Put(Text("first"))
		end := t.Network.Block(simnet.Between("R", "E"))
		l.Send(Text("in doubt"))
		SendPresettled(l, 30)
		time.Sleep(500 * time.Millisecond)
		t.Network.Reset(simnet.Between("R", "E"))
		end()
		in := r.Connect(t).Receiver("q")
		in.Grant(2)
		in.Expect("first", "in doubt")
	})
}

// SEC 9.5: the drain of a limited edge router also waits for the messages that are between two broker links.
func TestEdgeDrainOutlastsItsUplink(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		r, site := newLimitedRouter(t, "edge", `"maxMessagesPerSecond": 1`), Edge(t, "E")
		site.ConnectTo(r.port)
		site.Settings = Attributes{"drainTimeoutSeconds": 200}
		r.startFor("q", site)
		SendPresettled(site.Connect(t).Sender(Anonymous, "q"), 60)
		time.Sleep(2300 * time.Millisecond)
		go site.Process.(*SimProcess).Drain()
		time.Sleep(15 * time.Second)
		t.Network.Reset(simnet.Between("R", "E"))
		time.Sleep(90 * time.Second)
		r.Connect(t).Receiver("q").ExpectOnly(Numbers(0, 60)...)
	})
}
