package queues

import (
	"bytes"
	"fmt"
	"slices"
	"testing"
	"time"

	"qdrouter/amqp"
	"qdrouter/tests/internal/simnet"
)

// These tests cover the messages that return to their sender's buffer when a broker link ends before it has sent them (QUEUE 9.3).

// A large message is on its way to one shard while the backlog for the other, which is paused, returns.
func TestUnsentMessagesLeaveAStreamWhole(t *testing.T) {
	t.Parallel()
	simulate(t, time.Millisecond, func(t *simulation) {
		n := startGroupShards(t, attributes{"flowStopCount": 25, "flowResumeCount": 20})
		l := n.hub.connect(t).sender(anonymous, "q")
		for i := range 56 {
			if l.send(inGroup(n.groups[0], fmt.Sprint(i)), presettled); i == 25 {
				time.Sleep(5 * time.Second)
			}
		}
		large := l.prepare(inGroup(n.groups[1], largeBody(600<<10)))
		large.sendUpTo(300 << 10)
		time.Sleep(time.Second)
		n.shards[0].process.Terminate(t)
		time.Sleep(time.Second)
		large.sendUpTo(400 << 10)
		start(n.shards[0])
		time.Sleep(15 * time.Second)
		t.network.Reset(simnet.Between("H", "B"))
		time.Sleep(100 * time.Millisecond)
		large.finish()
		in := n.hub.connect(t).receiver("q")
		in.acceptAll()
		large.expectOutcome(amqp.CodeAccepted)
		if !slices.ContainsFunc(in.receive(57), func(d *delivery) bool { return bytes.HasSuffix(d.payload, large.payload[1000:]) }) {
			t.Error("the large message has not arrived whole")
		}
	})
}

func TestUnsentMessagesKeepTheirGroupsInOrder(t *testing.T) {
	t.Parallel()
	simulate(t, time.Millisecond, func(t *simulation) {
		n := startGroupShards(t, attributes{"flowStopCount": 25, "flowResumeCount": 20})
		l := n.edge.connect(t).sender(anonymous, "q")
		var want, got [2][]string
		for i := range 40 {
			if i == 26 {
				time.Sleep(5 * time.Second)
			}
			for g := range want {
				want[g] = append(want[g], fmt.Sprint(g, "-", i))
				l.send(inGroup(n.groups[g], want[g][i]), func(d *delivery) { d.presettled = i%2 == 1 })
			}
		}
		time.Sleep(time.Second)
		t.network.Reset(simnet.Between("H", "E"))
		time.Sleep(20 * time.Second)
		in := n.hub.connect(t).receiver("q")
		in.acceptAll()
		for _, body := range bodies(in.receive(80)) {
			got[body[0]-'0'] = append(got[body[0]-'0'], body)
		}
		if !slices.Equal(got[0], want[0]) || !slices.Equal(got[1], want[1]) {
			t.Errorf("got %v, want %v", got, want)
		}
	})
}

func TestUnsentMessagesFollowOneInDoubt(t *testing.T) {
	t.Parallel()
	simulate(t, time.Millisecond, func(t *simulation) {
		r, site := newLimitedRouter(t, "edge", `"maxMessagesPerSecond": 5`), edge(t, "E")
		site.connectTo(r.port)
		r.startFor("q", site)
		l := site.connect(t).sender(anonymous, "q")
		l.put(text("first"))
		end := t.network.Block(simnet.Between("R", "E"))
		l.send(text("in doubt"))
		sendPresettled(l, 30)
		time.Sleep(500 * time.Millisecond)
		t.network.Reset(simnet.Between("R", "E"))
		end()
		in := r.connect(t).receiver("q")
		in.grant(2)
		in.expect("first", "in doubt")
	})
}

// SEC 9.5: the drain of a limited edge router also waits for the messages that are between two broker links.
func TestEdgeDrainOutlastsItsUplink(t *testing.T) {
	t.Parallel()
	simulate(t, time.Millisecond, func(t *simulation) {
		r, site := newLimitedRouter(t, "edge", `"maxMessagesPerSecond": 1`), edge(t, "E")
		site.connectTo(r.port)
		site.settings = attributes{"drainTimeoutSeconds": 200}
		r.startFor("q", site)
		sendPresettled(site.connect(t).sender(anonymous, "q"), 60)
		time.Sleep(2300 * time.Millisecond)
		go site.process.(*simProcess).drain()
		time.Sleep(15 * time.Second)
		t.network.Reset(simnet.Between("R", "E"))
		time.Sleep(90 * time.Second)
		r.connect(t).receiver("q").expectOnly(numbers(0, 60)...)
	})
}
