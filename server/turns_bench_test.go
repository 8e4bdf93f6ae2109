package server

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"net"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	goamqp "github.com/Azure/go-amqp"

	"qdrouter/amqp"
	"qdrouter/internal/queuelink"
	"qdrouter/internal/selector"
)

// A costlyLoad keeps the broker busy for one tenant.
type costlyLoad struct {
	address   string
	receivers int
	selector  string
	consumes  bool // the receivers take their messages, presettled
	perCommit int  // messages in each transaction; 0 = no transactions
	stored    bool
}

// BenchmarkBesideCostlyClient measures how long one tenant waits for the outcome of a durable send to its own queue, while another
// tenant sends costly messages as fast as it may. "make bench-turns" runs it.
func BenchmarkBesideCostlyClient(b *testing.B) {
	like := "p LIKE '%" + strings.Repeat("_", 900) + "b'"
	for _, tt := range []struct {
		name string
		load costlyLoad
	}{
		{"idle", costlyLoad{address: "news"}},
		{"cheap", costlyLoad{address: "news", receivers: 10, consumes: true}},
		{"topic-selectors", costlyLoad{address: "news", receivers: 30, selector: like, consumes: true}},
		{"topic-selectors-committed", costlyLoad{address: "news", receivers: 30, selector: like, consumes: true, perCommit: 5}},
		{"queue-selectors", costlyLoad{address: "jobs", receivers: 30, selector: like, consumes: true}},
		{"fan-out", costlyLoad{address: "news", receivers: 20_000}},
		{"fan-out-consumed", costlyLoad{address: "news", receivers: 20_000, consumes: true}},
		{"fan-out-committed", costlyLoad{address: "news", receivers: 20_000, perCommit: 5}},
		{"fan-out-stored", costlyLoad{address: "news", receivers: 20_000, stored: true}},
	} {
		b.Run(tt.name, func(b *testing.B) { benchmarkBeside(b, tt.load) })
	}
}

func benchmarkBeside(b *testing.B, load costlyLoad) {
	conf := section("log", "module: DEFAULT", "enable: error+") + section("broker", "name: b", "dataDir: "+b.TempDir(), "maxMemory: 2G") +
		section("topic", "name: acme/news") +
		section("queue", "name: acme/jobs", "maxCount: 1000", "limitPolicy: ring") + section("queue", "name: beta/orders")
	for _, tenant := range []string{"acme", "beta"} {
		conf += section("listener", "name: "+tenant, "host: 127.0.0.1", "port: 0", "authenticatePeer: no", "multiTenant: yes", "policyVhost: "+tenant)
	}
	check := func(err error) {
		if err != nil {
			b.Fatal(err)
		}
	}
	s, err := New(parse(b, conf), Options{Development: true})
	check(err)
	ctx, stop := context.WithCancel(context.Background())
	var running sync.WaitGroup
	defer running.Wait()
	defer stop()
	running.Go(func() { s.Run(ctx) })
	<-s.Ready()
	conn, err := goamqp.Dial(ctx, "amqp://"+s.Addr("beta").String(), nil)
	check(err)
	defer conn.Close()
	session, err := conn.NewSession(ctx, nil)
	check(err)
	orders, err := session.NewSender(ctx, "orders", nil)
	check(err)

	attachReceivers(b, s.Addr("acme").String(), load)
	costly := &goamqp.Message{Header: &goamqp.MessageHeader{Durable: load.stored}, Value: ""}
	if load.selector != "" {
		costly.ApplicationProperties = map[string]any{"p": strings.Repeat("a", 1500)}
	}
	payload, err := costly.MarshalBinary()
	check(err)
	var published atomic.Int64
	if c := dialBench(b, s.Addr("acme").String()); load.perCommit > 0 {
		running.Go(func() { c.commitForever(load, payload, &published) })
	} else if load.receivers > 0 {
		running.Go(func() { c.publishForever(load, payload, &published) })
	}

	var waits []time.Duration
	for b.Loop() {
		time.Sleep(5 * time.Millisecond) // otherwise most sends would fall into the pauses between turns
		began := time.Now()
		check(orders.Send(ctx, numberedMessage(1), nil))
		waits = append(waits, time.Since(began))
	}
	slices.Sort(waits)
	b.ReportMetric(0, "ns/op")
	for unit, i := range map[string]int{"p50-ms": len(waits) / 2, "p99-ms": len(waits) * 99 / 100, "max-ms": len(waits) - 1} {
		b.ReportMetric(waits[i].Seconds()*1000, unit)
	}
	b.ReportMetric(float64(published.Load())/b.Elapsed().Seconds(), "costly-msgs/s")
}

// dialBench opens a connection with one session.
func dialBench(b *testing.B, addr string) *benchClient {
	nc, err := net.Dial("tcp", addr)
	if err != nil {
		b.Fatal(err)
	}
	b.Cleanup(func() { nc.Close() })
	c := &benchClient{b: b, nc: nc, in: bufio.NewReaderSize(nc, 64<<10)}
	nc.Write(amqp.HeaderAMQP[:])
	c.in.Discard(len(amqp.HeaderAMQP))
	c.send(&amqp.Open{ContainerID: "load"}, &amqp.Begin{IncomingWindow: 1 << 30, OutgoingWindow: 1 << 30})
	return c
}

// publishForever uses all its credit until the connection ends, and counts the messages that are accepted.
func (l *benchClient) publishForever(load costlyLoad, payload []byte, published *atomic.Int64) {
	l.send(&amqp.Attach{Name: "l", Source: &amqp.Source{}, Target: &amqp.Target{Address: amqp.Some(load.address)}, InitialDeliveryCount: amqp.Some[uint32](0)})
	var id uint32
	var out []byte
	for p, err := l.next(); err == nil; p, err = l.next() {
		switch p := p.(type) {
		case *amqp.Disposition:
			if string(p.State) == string(amqp.StateAccepted) {
				published.Add(int64(p.Last.Or(p.First)-p.First) + 1)
			}
		case *amqp.Flow:
			for out = out[:0]; id < p.DeliveryCount.V+p.LinkCredit.V; id++ {
				out = amqp.AppendTransferFrame(out, 0, &amqp.Transfer{DeliveryID: amqp.Some(id), DeliveryTag: []byte{1}}, payload)
			}
			l.nc.Write(out)
		}
	}
}

// commitForever publishes in transactions until the connection ends, and counts the messages that are committed.
func (l *benchClient) commitForever(load costlyLoad, payload []byte, published *atomic.Int64) {
	l.send(&amqp.Attach{Name: "control", Source: &amqp.Source{}, Coordinator: &amqp.Coordinator{}, InitialDeliveryCount: amqp.Some[uint32](0)},
		&amqp.Attach{Name: "l", Handle: 1, Source: &amqp.Source{}, Target: &amqp.Target{Address: amqp.Some(load.address)}, InitialDeliveryCount: amqp.Some[uint32](0)})
	for credited := map[uint32]bool{}; len(credited) < 2; {
		p, err := l.next()
		if f, ok := p.(*amqp.Flow); ok && f.LinkCredit.V > 0 {
			credited[f.Handle.V] = true
		} else if err != nil {
			return
		}
	}
	var id uint32
	exchange := func(handle uint32, state amqp.Raw, message []byte) amqp.Raw {
		l.nc.Write(amqp.AppendTransferFrame(nil, 0, &amqp.Transfer{Handle: handle, DeliveryID: amqp.Some(id), DeliveryTag: []byte{1}, State: state}, message))
		for id++; ; {
			p, err := l.next()
			if d, ok := p.(*amqp.Disposition); ok {
				return d.State
			} else if err != nil {
				return nil
			}
		}
	}
	request := func(code uint64, fields ...any) amqp.Raw {
		return exchange(0, nil, (&amqp.Message{Body: amqp.Described{Descriptor: code, Value: amqp.List(fields)}}).Append(nil))
	}
	for declared := request(amqp.CodeDeclare); declared != nil; declared = request(amqp.CodeDeclare) {
		txn := []byte(queuelink.ParseDeclared(declared.Clone()))
		for range load.perCommit {
			exchange(1, queuelink.State(string(txn), nil), payload)
		}
		if string(request(amqp.CodeDischarge, txn, false)) == string(amqp.StateAccepted) {
			published.Add(int64(load.perCommit))
		}
	}
}

// attachReceivers attaches the receivers of a load on one connection, which discards what it gets. A client library would need far more
// memory for them than the router.
func attachReceivers(b *testing.B, addr string, load costlyLoad) {
	c := dialBench(b, addr)
	source := &amqp.Source{Address: amqp.Some(load.address)}
	if load.selector != "" {
		source.Filter = amqp.AppendValue(nil, amqp.Map{{Key: amqp.Symbol("f"), Value: amqp.Described{Descriptor: selector.Filter, Value: load.selector}}})
	}
	if load.stored {
		source.Durable = amqp.Some[uint32](2)
	}
	for first := 0; first < load.receivers; first += 200 {
		count := min(200, load.receivers-first)
		for i := first; i < first+count; i++ {
			c.send(&amqp.Attach{Name: fmt.Sprint(i), Handle: uint32(i), Role: amqp.RoleReceiver, Source: source, Target: &amqp.Target{},
				SndSettleMode: amqp.Some(amqp.SndSettleModeSettled)})
			if load.consumes {
				c.send(&amqp.Flow{IncomingWindow: 1 << 30, OutgoingWindow: 1 << 30, Handle: amqp.Some(uint32(i)), LinkCredit: amqp.Some[uint32](1 << 20)})
			}
		}
		for count > 0 {
			p, err := c.next()
			if a, ok := p.(*amqp.Attach); ok && a.Source != nil {
				count--
			} else if ok || err != nil {
				b.Fatalf("a receiver was not attached: %v", err)
			}
		}
	}
	go io.Copy(io.Discard, c.in)
}
