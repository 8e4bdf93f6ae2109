package distance

import (
	"fmt"
	"testing"
	"time"

	. "qdrouter/tests/internal/client"
	"qdrouter/tests/internal/simnet"
	. "qdrouter/tests/internal/testbed"
)

// The tests in this file cover RT E46a.

var long = line{400 * time.Millisecond, 20_000}

func TestOneSenderFillsALongLink(t *testing.T) {
	t.Parallel()
	for size, share := range map[int]float64{1024: 0.85, 200: 0.55} { // the rest is the protocol's
		for _, direction := range []string{"up", "down"} {
			forLayouts(t, fmt.Sprint(size, "/", direction), long, func(n *sites) {
				from, to := n.site, n.centre
				if direction == "down" {
					from, to = to, from
				}
				f := n.flood(from, to, "a", size, 4)
				time.Sleep(6 * time.Second)
				if got := rates(2*time.Second, f)[0] / float64(long.bytesPerSecond()); got < share {
					n.Errorf("the payload takes %.2f of the link, want %.2f", got, share)
				}
			})
		}
	}
}

// sendAll sends short messages as fast as credit allows, and returns the sender's window.
func sendAll(l *Sender, count int) int {
	for range count {
		l.Send(Text("m"))
	}
	l.Put(Text("m"))
	time.Sleep(time.Second)
	return Locked(l.Conn, l.Credit)
}

func TestWhichWindowsStayFixed(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		listener    Attributes
		local, slow bool
		grows       bool
	}{
		"default":       {listener: Attributes{}, grows: true},
		"linkCapacity":  {listener: Attributes{"linkCapacity": 250}},
		"same router":   {listener: Attributes{}, local: true},
		"slow consumer": {listener: Attributes{}, slow: true},
	} {
		Simulated(t, name, func(t *Simulation) {
			far := Interior(t, "far")
			near := Interior(t, "near").Join(far)
			port := near.Listen(c.listener)
			Start(far, near)
			t.Network.Delay(simnet.Around("near"), 50*time.Millisecond)
			if c.local {
				far = near
			}
			const count = 3000
			in := far.Connect(t).Receiver("a")
			if c.slow {
				go func() {
					for range count + 1 {
						Accept(in.Fetch("m"))
					}
				}()
			} else {
				in.AcceptAll()
			}
			if got := sendAll(Dial(t, port).Session().Sender(Named, "a"), count); got < 250 || (got > 250) != c.grows {
				t.Errorf("the window is %d", got)
			}
		})
	}
}

func TestEnlargedWindowIsBoundedInBytes(t *testing.T) {
	t.Parallel()
	onLayout(t, "larger messages", "interior", long, func(n *sites) {
		in, out := n.sink(n.centre, "a"), n.site.Connect(n.Simulation).Sender(Named, "a")
		const size = 16_000
		credit := sendAll(out, 40_000)
		in.Conn.Do(func() { in.AutoAccept = false })
		for range credit {
			out.Buffer(Text(LargeBody(size)))
		}
		time.Sleep(2 * time.Second)
		if taken := credit - Locked(out.Conn, out.Credit); credit*size < 100<<20 || taken*size > 65<<20 {
			n.Errorf("the router has taken %d of %d messages", taken, credit)
		}
	})
}
