package edge

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"qdrouter/amqp"
	. "qdrouter/tests/internal/client"
	"qdrouter/tests/internal/simnet"
	. "qdrouter/tests/internal/testbed"
)

// startTwoUplinks starts the edge router E, whose active uplink leads to A and whose other one to B.
func startTwoUplinks(t *Simulation) (e, b *Router, unstripped int) {
	multicast := Section("address", Attributes{"prefix": "news", "distribution": "multicast"})
	a := Interior(t, "A", multicast)
	b = Interior(t, "B", multicast).Join(a)
	e = Edge(t, "E", multicast).Join(a).Join(b)
	unstripped = b.Listen(Attributes{"stripAnnotations": "no"})
	Start(a, e)
	time.Sleep(10 * time.Second)
	Start(b)
	time.Sleep(30 * time.Second)
	return e, b, unstripped
}

func failOver(t *Simulation) {
	time.Sleep(100 * time.Millisecond)
	t.Network.Reset(simnet.Between("E", "A"))
	time.Sleep(5 * time.Second)
}

// EDGE 3.11.
func TestMulticastDoesNotReturnOnTheNextUplink(t *testing.T) {
	t.Parallel()
	for _, kind := range SenderKinds {
		for _, size := range []int{1, 200 << 10} {
			Simulated(t, fmt.Sprint(kind, "/", size), func(t *Simulation) {
				e, b, _ := startTwoUplinks(t)
				near, far, sender := e.Connect(t).Receiver("news"), b.Connect(t).Receiver("news"), e.Connect(t).Sender(kind, "news")
				near.AcceptAll()
				far.AcceptAll()
				time.Sleep(5 * time.Second)
				defer t.Network.Delay(simnet.Between("A", "B"), 300*time.Millisecond)()
				sender.Send(Text(strings.Repeat("a", size)))
				failOver(t)
				if n, f := len(near.Unread()), len(far.Unread()); n != 1 || f != 1 {
					t.Errorf("%d copies at the sender's router and %d at the other, want one each", n, f)
				}
			})
		}
	}
}

// EDGE 3.11: Dispatch routers do not strip the mark, so their clients may send it again.
func TestMarkedMulticastCanBeSentAgain(t *testing.T) {
	t.Parallel()
	for to, failsOver := range map[string]bool{"news": false, "news.other": true} {
		Simulated(t, to, func(t *Simulation) {
			e, _, port := startTwoUplinks(t)
			bridge := Dial(t, port).Session()
			e.Connect(t).Receiver("news").AcceptAll()
			far, sender := bridge.Receiver("news"), e.Connect(t).Sender(Named, "news")
			time.Sleep(5 * time.Second)
			sender.Send(Text("first"))
			first, err := amqp.DecodeMessage(far.Fetch("first").Payload)
			if err != nil || first.MessageAnnotations[0].Key != amqp.Symbol("x-opt-qd.uplink") {
				t.Fatalf("%+v, %v, want the mark before the entries that 1.19 knows", first, err)
			}
			if failsOver {
				failOver(t)
			}
			near, again := e.Connect(t).Receiver(to), Text("again")
			time.Sleep(5 * time.Second)
			again.MessageAnnotations = first.MessageAnnotations[:1]
			bridge.Sender(Named, to).Send(again)
			near.Fetch("again")
		})
	}
}
