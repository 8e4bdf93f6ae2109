package clusters

import (
	"fmt"
	"net"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/Azure/go-amqp"

	"qdrouter/tests/freeport"
	"qdrouter/tests/internal/rig"
	"qdrouter/tests/internal/testnet"
)

// delayedRelay forwards connections to target with a delay in each direction, and returns its address.
func delayedRelay(b *testing.B, target string, delay time.Duration) string {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		b.Fatal(err)
	}
	b.Cleanup(func() { l.Close() })
	type packet struct {
		data []byte
		due  time.Time
	}
	forward := func(from, to net.Conn) {
		inFlight := make(chan packet, 256)
		go func() {
			defer to.Close()
			for p := range inFlight {
				time.Sleep(time.Until(p.due))
				to.Write(p.data)
			}
		}()
		defer close(inFlight)
		for buffer := make([]byte, 64<<10); ; {
			n, err := from.Read(buffer)
			if err != nil {
				return
			}
			inFlight <- packet{append([]byte(nil), buffer[:n]...), time.Now().Add(delay)}
		}
	}
	go func() {
		for {
			in, err := l.Accept()
			if err != nil {
				return
			}
			out, err := net.Dial("tcp", target)
			if err != nil {
				in.Close()
				continue
			}
			go forward(in, out)
			go forward(out, in)
		}
	}()
	return l.Addr().String()
}

// A benchCluster is three member processes with the queue q, and a client session at the leader's router.
type benchCluster struct {
	b       *testing.B
	routers map[string]*rig.Router
	leader  string
	session *amqp.Session
}

func newBenchCluster(b *testing.B, delay time.Duration) *benchCluster {
	c := &benchCluster{b: b, routers: map[string]*rig.Router{}}
	listen := map[string]string{}
	var members []string
	for _, id := range []string{"A", "B", "C"} {
		address := fmt.Sprint("127.0.0.1:", freeport.Get(b))
		if listen[id] = address; delay > 0 {
			address = delayedRelay(b, address, delay)
		}
		members = append(members, id+"="+address)
	}
	for id, address := range listen {
		sections := strings.Replace(testnet.MemberSections(b, members), "    members:", fmt.Sprintf("    member: %s\n    listen: %s\n    members:", id, address), 1)
		c.routers[id] = rig.Start(b, rig.Config{Extra: sections + "queue {\n    name: q\n    maxSize: 1G\n}\n"})
	}
	c.leader = testnet.WaitMembers(b, c.routers["A"].Addr(b), 3)
	leader := c.routers[c.leader]
	rig.Eventually(b, testnet.Patience, func() bool { return len(leader.Query(b, "queue", "name")) > 0 }, func() string { return "the leader has no queue" })
	conn, err := amqp.Dial(b.Context(), leader.URL(b), nil)
	c.must(err)
	b.Cleanup(func() { conn.Close() })
	c.session, err = conn.NewSession(b.Context(), nil)
	c.must(err)
	return c
}

func (c *benchCluster) must(err error) {
	c.b.Helper()
	if err != nil {
		c.b.Fatal(err)
	}
}

// fill sends durable messages and waits until all are accepted.
func (c *benchCluster) fill(count, size int) {
	ctx := c.b.Context()
	sender, err := c.session.NewSender(ctx, "q", nil)
	c.must(err)
	m := &amqp.Message{Header: &amqp.MessageHeader{Durable: true}, Data: [][]byte{make([]byte, size)}}
	receipts := make([]amqp.SendReceipt, count)
	for i := range receipts {
		receipts[i], err = sender.SendWithReceipt(ctx, m, nil)
		c.must(err)
	}
	for _, r := range receipts {
		state, err := r.Wait(ctx)
		if _, ok := state.(*amqp.StateAccepted); !ok {
			c.b.Fatalf("the outcome is %#v, %v", state, err)
		}
	}
}

// BenchmarkClusterConsumer drains a backlog with one consumer, with 10 ms in each direction between the members.
func BenchmarkClusterConsumer(b *testing.B) {
	for _, credit := range []int32{250, 1000} {
		b.Run(fmt.Sprint("credit=", credit), func(b *testing.B) {
			c := newBenchCluster(b, 10*time.Millisecond)
			c.fill(b.N, 100)
			b.ResetTimer()
			receiver, err := c.session.NewReceiver(b.Context(), "q", &amqp.ReceiverOptions{Credit: credit})
			c.must(err)
			for range b.N {
				m, err := receiver.Receive(b.Context(), nil)
				c.must(err)
				c.must(receiver.AcceptMessage(b.Context(), m))
			}
			b.StopTimer()
			b.ReportMetric(float64(b.N)/b.Elapsed().Seconds(), "msg/s")
		})
	}
}

// BenchmarkClusterLargeMessage reports by how many times the message size each member's memory grows, and fails at an election.
func BenchmarkClusterLargeMessage(b *testing.B) {
	for _, size := range []int{50e6, 150e6} {
		b.Run(fmt.Sprint(size/1e6, "MB"), func(b *testing.B) {
			c := newBenchCluster(b, 0)
			term := func() any { return c.routers[c.leader].Query(b, "brokerCluster", "term")[0]["term"] }
			before := term()
			var sampling sync.WaitGroup
			done := make(chan struct{})
			growth := map[string]*int64{}
			for id, r := range c.routers {
				idle, peak := r.RSS(b), new(int64)
				growth[id] = peak
				sampling.Go(func() {
					for tick := time.Tick(5 * time.Millisecond); ; *peak = max(*peak, r.RSS(b)-idle) {
						select {
						case <-done:
							return
						case <-tick:
						}
					}
				})
			}
			stop := sync.OnceFunc(func() { close(done); sampling.Wait() })
			defer stop()
			for b.Loop() {
				c.fill(1, size)
			}
			time.Sleep(4 * time.Second) // the stores move the message from their journals to queues.db
			stop()
			if after := term(); after != before {
				b.Errorf("the term has changed from %v to %v", before, after)
			}
			var follower int64
			for id, peak := range growth {
				if id != c.leader {
					follower = max(follower, *peak)
				}
			}
			b.ReportMetric(float64(*growth[c.leader])/float64(size), "x-leader")
			b.ReportMetric(float64(follower)/float64(size), "x-follower")
		})
	}
}
