package server

import (
	"bufio"
	"context"
	"encoding/binary"
	"io"
	"net"
	"testing"

	"qdrouter/amqp"
)

// A benchClient is one client of BenchmarkQueue. It does little work, so that the router dominates the profile.
type benchClient struct {
	b  *testing.B
	nc net.Conn
	in *bufio.Reader
	f  []byte
}

// newBenchClient attaches a link to the queue.
func newBenchClient(b *testing.B, addr string, role amqp.Role) *benchClient {
	nc, err := net.Dial("tcp", addr)
	if err != nil {
		b.Fatal(err)
	}
	l := &benchClient{b: b, nc: nc, in: bufio.NewReaderSize(nc, 64<<10)}
	nc.Write(amqp.HeaderAMQP[:])
	if _, err := io.ReadFull(l.in, make([]byte, len(amqp.HeaderAMQP))); err != nil {
		b.Fatal(err)
	}
	end := amqp.Some("q")
	l.send(&amqp.Open{ContainerID: "load"}, &amqp.Begin{IncomingWindow: 1 << 20, OutgoingWindow: 1 << 20},
		&amqp.Attach{Name: "l", Role: role, Source: &amqp.Source{Address: end}, Target: &amqp.Target{Address: end}, InitialDeliveryCount: amqp.Some[uint32](0)})
	return l
}

func (l *benchClient) send(list ...amqp.Performative) {
	var out []byte
	for _, p := range list {
		out = amqp.AppendFrame(out, amqp.FrameAMQP, 0, p)
	}
	if _, err := l.nc.Write(out); err != nil {
		l.b.Fatal(err)
	}
}

// next reads a frame; a transfer is not decoded.
func (l *benchClient) next() (amqp.Performative, error) {
	for {
		var head [amqp.FrameHeaderSize]byte
		if _, err := io.ReadFull(l.in, head[:]); err != nil {
			return nil, err
		}
		n := int(binary.BigEndian.Uint32(head[:])) - len(head)
		if n > len(l.f) {
			l.f = make([]byte, 2*n)
		}
		if _, err := io.ReadFull(l.in, l.f[:n]); err != nil {
			return nil, err
		}
		if n == 0 {
			continue
		}
		if l.f[2] == amqp.CodeTransfer {
			return (*amqp.Transfer)(nil), nil
		}
		p, _, err := amqp.DecodePerformative(l.f[:n])
		return p, err
	}
}

// produce sends n messages as credit allows.
func (l *benchClient) produce(n uint32) {
	payload := (&amqp.Message{Body: make([]byte, 100)}).Append(nil)
	var out []byte
	for id := uint32(0); id < n; {
		p, err := l.next()
		if err != nil {
			return
		}
		f, ok := p.(*amqp.Flow)
		if !ok || !f.Handle.Set {
			continue
		}
		out = out[:0]
		for end := min(n, f.DeliveryCount.V+f.LinkCredit.V); id < end; id++ {
			out = amqp.AppendTransferFrame(out, 0, &amqp.Transfer{DeliveryID: amqp.Some(id), DeliveryTag: []byte{1}}, payload)
		}
		l.nc.Write(out)
	}
	for _, err := l.next(); err == nil; {
		_, err = l.next()
	}
}

// BenchmarkQueue measures a message that passes through the router into an embedded queue, and back through the router to a
// receiver. "make profile" runs it.
func BenchmarkQueue(b *testing.B) {
	s, err := New(parse(b, section("broker", "name: b")+section("queue", "name: q", "maxSize: 0")+
		section("listener", "name: l", "host: 127.0.0.1", "port: 0", "authenticatePeer: no")), Options{Development: true})
	if err != nil {
		b.Fatal(err)
	}
	ctx, stop := context.WithCancel(context.Background())
	done := make(chan error, 1)
	go func() { done <- s.Run(ctx) }()
	defer func() { stop(); <-done }()
	<-s.Ready()
	from, to := newBenchClient(b, s.Addr("l").String(), amqp.RoleSender), newBenchClient(b, s.Addr("l").String(), amqp.RoleReceiver)
	defer from.nc.Close()
	defer to.nc.Close()
	const window, some = 1000, 100
	credit := func(count uint32) *amqp.Flow {
		return &amqp.Flow{NextIncomingID: amqp.Some(count), IncomingWindow: 1 << 20, OutgoingWindow: 1 << 20,
			Handle: amqp.Some[uint32](0), DeliveryCount: amqp.Some(count), LinkCredit: amqp.Some[uint32](window)}
	}
	to.send(credit(0))
	b.ResetTimer()
	go from.produce(uint32(b.N))
	for got := uint32(0); got < uint32(b.N); {
		p, err := to.next()
		if err != nil {
			b.Fatal(err)
		}
		if _, ok := p.(*amqp.Transfer); !ok {
			continue
		}
		if got++; got%some == 0 || got == uint32(b.N) {
			to.send(&amqp.Disposition{Role: amqp.RoleReceiver, First: (got - 1) / some * some, Last: amqp.Some(got - 1), Settled: true, State: amqp.StateAccepted}, credit(got))
		}
	}
	b.ReportMetric(float64(b.N)/b.Elapsed().Seconds(), "msgs/s")
}
