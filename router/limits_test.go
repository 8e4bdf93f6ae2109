package router

import (
	"fmt"
	"strings"
	"testing"

	"qdrouter/amqp"
	"qdrouter/internal/testkit/testsize"
)

// A routed link is charged to the client for both of its halves, so the client may have fewer of them than of plain links.
func TestRoutedLinksAreCharged(t *testing.T) {
	attached := map[string]int{}
	for _, address := range []string{"plain", "lr"} {
		g, client, _ := routed(t)
		g.r.linkBudget.Limit.Store(256 << 10)
		for i := 0; !client.done && i < 1000; i++ {
			client.eng.Out = amqp.AppendFrame(client.eng.Out, 0, 0, &amqp.Attach{Name: fmt.Sprint(i), Handle: uint32(100 + i),
				Role: amqp.RoleReceiver, Source: &amqp.Source{Address: amqp.Some(address)}})
			g.run()
			attached[address]++
		}
		if e := client.c.Error(); e != errLinkMemory {
			t.Fatalf("%s: after %d links the error is %v", address, attached[address], e)
		}
	}
	if attached["lr"] > attached["plain"]/2 {
		t.Errorf("links until the client is disconnected: %v", attached)
	}
}

func TestOversizedMessageToChainedExchangesIsRejected(t *testing.T) {
	testsize.Heavy(t)
	g := newRig(t, nil)
	g.exchange(Exchange{Name: "ex", Address: "x"})
	g.exchange(Exchange{Name: "next", Address: "y"})
	g.bind("ex", "#>y")
	x := g.peer(nil).sender("x").start(&amqp.OutDelivery{})
	x.more(amqp.AppendBinary([]byte{0, 0x53, amqp.CodeData}, make([]byte, maxBufferedMessageSize+1))[:maxBufferedMessageSize+1])
	x.last(make([]byte, 8))
	g.run()
	if said := strings.Join(x.sent.dispositions, "; "); !strings.Contains(said, "at most 33554432") {
		t.Errorf("outcome %q", said)
	}
}

// A message of that size would take too long. The limit is enforced by the code that the test above covers.
func TestControlMessagesAreLimited(t *testing.T) {
	m := message{in: &inLink{control: true}, fwd: &forwarding{}}
	if most := m.bufferedSizeLimit(); most != maxControlMessageSize {
		t.Errorf("a control message may have %d bytes, want %d", most, maxControlMessageSize)
	}
}

func TestReconnectsInProgressAreLimited(t *testing.T) {
	g := newRig(t, nil)
	for range 200 { // at one a second, no reconnect finishes
		g.client("alice")
	}
	for i := range maxReconnects + 1 {
		_, err := g.r.AddReconnect(Reconnect{Name: fmt.Sprint(i), User: "alice", PerSecond: 1}, 0)
		if want := map[bool]error{true: errReconnects}[i == maxReconnects]; err != want {
			t.Fatalf("reconnect %d: %v, want %v", i, err, want)
		}
	}
}

func BenchmarkLinearLinks(b *testing.B) {
	benchmarkClient(b, "links", 5000, func(p *peer, i int) {
		p.attach(amqp.RoleReceiver, amqp.Attach{Source: &amqp.Source{Address: amqp.Some(fmt.Sprint("a/", i))}, Target: &amqp.Target{}})
	})
}

func BenchmarkLinearSessions(b *testing.B) {
	benchmarkClient(b, "sessions", 3000, func(p *peer, _ int) { p.begin() })
}

// benchmarkClient measures a client that creates the usual number of links or sessions, or ten times that, and then disconnects.
func benchmarkClient(b *testing.B, unit string, usual int, add func(p *peer, i int)) {
	for _, n := range []int{usual, 10 * usual} {
		b.Run(fmt.Sprint(unit, "=", n), func(b *testing.B) {
			g := newRig(b, func(o *Options) { o.Log = silent{} })
			b.ReportAllocs()
			for b.Loop() {
				p := g.peer(func(o *ConnOptions, cfg *amqp.ConnConfig) { o.MaxSessions, cfg.ChannelMax = maxSessions, maxSessions-1 })
				for i := range n {
					add(p, i)
				}
				g.run()
				if p.done {
					b.Fatal(p.c.Error())
				}
				p.die()
				g.run()
			}
		})
	}
}
