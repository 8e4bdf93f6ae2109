package server

import (
	"context"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	goamqp "github.com/Azure/go-amqp"

	"qdrouter/amqp"
)

// BenchmarkBesideDrainingBacklog measures how long a durable send to one queue waits while five million messages drain from another,
// which compacts the store several times. "make bench-maintenance" runs it.
func BenchmarkBesideDrainingBacklog(b *testing.B) {
	const backlog = 5_000_000
	check := func(err error) {
		if err != nil {
			b.Fatal(err)
		}
	}
	conf := section("log", "module: DEFAULT", "enable: error+") + section("broker", "name: b", "dataDir: "+b.TempDir()) +
		section("queue", "name: q", "maxSize: 0") + section("queue", "name: other") + listenerL
	s, err := New(parse(b, conf), Options{Development: true})
	check(err)
	ctx, stop := context.WithCancel(context.Background())
	var running sync.WaitGroup
	defer running.Wait()
	defer stop()
	running.Go(func() { s.Run(ctx) })
	<-s.Ready()
	addr := s.Addr("l").String()
	conn, err := goamqp.Dial(ctx, "amqp://"+addr, nil)
	check(err)
	defer conn.Close()
	session, err := conn.NewSession(ctx, nil)
	check(err)
	other, err := session.NewSender(ctx, "other", nil)
	check(err)
	depth := func() int64 { q, _ := s.Broker("b").Queue("q"); return q.Count }
	payload, err := (&goamqp.Message{Header: &goamqp.MessageHeader{Durable: true}, Data: [][]byte{make([]byte, 100)}}).MarshalBinary()
	check(err)

	var waits []time.Duration
	var peak, end int64
	for b.Loop() {
		producer := dialBench(b, addr)
		running.Go(func() { producer.publishForever(costlyLoad{address: "q"}, payload, new(atomic.Int64)) })
		for depth() < backlog {
			time.Sleep(10 * time.Millisecond)
		}
		producer.nc.Close()
		peak = s.Broker("b").Info().Store.Size
		consumer := dialBench(b, addr)
		running.Go(consumer.acceptForever)
		for depth() > 0 {
			time.Sleep(5 * time.Millisecond)
			began := time.Now()
			check(other.Send(ctx, numberedMessage(1), nil))
			waits = append(waits, time.Since(began))
		}
		consumer.nc.Close()
		end = s.Broker("b").Info().Store.Size
	}
	slices.Sort(waits)
	b.ReportMetric(0, "ns/op")
	for unit, i := range map[string]int{"p50-ms": len(waits) / 2, "p99-ms": len(waits) * 99 / 100, "max-ms": len(waits) - 1} {
		b.ReportMetric(waits[i].Seconds()*1000, unit)
	}
	b.ReportMetric(float64(peak>>20), "full-MiB")
	b.ReportMetric(float64(end>>20), "drained-MiB")
}

// acceptForever consumes the queue q with a prefetch of 1,000 until the connection ends.
func (l *benchClient) acceptForever() {
	flow := func(received uint32) amqp.Performative {
		return &amqp.Flow{NextIncomingID: amqp.Some(received), IncomingWindow: 1 << 30, OutgoingWindow: 1 << 30,
			Handle: amqp.Some[uint32](0), DeliveryCount: amqp.Some(received), LinkCredit: amqp.Some[uint32](1000)}
	}
	l.send(&amqp.Attach{Name: "l", Role: amqp.RoleReceiver, Source: &amqp.Source{Address: amqp.Some("q")}, Target: &amqp.Target{}}, flow(0))
	var received, accepted uint32
	for p, err := l.next(); err == nil; p, err = l.next() {
		if _, ok := p.(*amqp.Transfer); ok {
			received++
		}
		if received > accepted && (received-accepted >= 500 || l.in.Buffered() == 0) {
			d := &amqp.Disposition{Role: amqp.RoleReceiver, First: accepted, Last: amqp.Some(received - 1), Settled: true, State: amqp.StateAccepted}
			l.nc.Write(amqp.AppendFrame(amqp.AppendFrame(nil, amqp.FrameAMQP, 0, d), amqp.FrameAMQP, 0, flow(received)))
			accepted = received
		}
	}
}
