package broker_test

import (
	"context"
	"encoding/binary"
	"fmt"
	"net"
	"runtime"
	"testing"
	"time"

	"qdrouter/amqp"
	"qdrouter/broker"
	"qdrouter/broker/queue"
)

// heap returns the bytes of heap in use.
func heap() uint64 {
	runtime.GC()
	var m runtime.MemStats
	runtime.ReadMemStats(&m)
	return m.HeapAlloc
}

// A consumer that issues credit and does not read blocks no other client, and its pending output is bounded.
func TestPeerThatDoesNotRead(t *testing.T) {
	t.Parallel()
	b, addr := start(t, broker.Options{}, queue.Definition{Name: "q"}, queue.Definition{Name: "other"})
	stuck := open(t, addr)
	stuck.receiver(0, from("q"))
	stuck.send(&amqp.Flow{IncomingWindow: 1 << 30, OutgoingWindow: 1000, Handle: amqp.Some[uint32](0), DeliveryCount: amqp.Some[uint32](0), LinkCredit: amqp.Some[uint32](1 << 30)})
	p := open(t, addr)
	p.sender(0, "q")
	body := message(make([]byte, 50_000))
	for i := range uint32(1000) {
		p.put(0, i, nil, body)
	}
	if q, _ := b.Queue("q"); q.Count != 1000 || q.Acquired > 500 {
		t.Errorf("of %d messages %d are in flight to a peer that does not read", q.Count, q.Acquired)
	}
	p.sender(1, "other")
	p.put(1, 1000, nil, message("m"))
	stuck.nc.Close()
	until(t, "its messages to be back", func() bool { q, _ := b.Queue("q"); return q.Acquired == 0 })
}

// A consumer that disconnects with thousands of unsettled messages leaves them in order, and detached links leak nothing.
func TestConsumerChurnLeaksNothing(t *testing.T) {
	b, addr := start(t, broker.Options{}, queue.Definition{Name: "q"})
	p := open(t, addr)
	p.sender(0, "q")
	const count = 5000
	for i := range uint32(count) {
		p.put(0, i, nil, message(int32(i)))
	}
	for range 3 {
		c := open(t, addr)
		c.receiver(0, from("q"))
		c.send(&amqp.Flow{IncomingWindow: 1 << 20, OutgoingWindow: 1000, Handle: amqp.Some[uint32](0), DeliveryCount: amqp.Some[uint32](0), LinkCredit: amqp.Some[uint32](count)})
		for i := range int32(count) {
			if _, payload := wantPayload[*amqp.Transfer](c); i%1000 == 0 {
				if got, _ := text(t, payload); got != i {
					t.Fatalf("received message %v, want %d", got, i)
				}
			}
		}
		c.nc.Close()
		until(t, "all to be back", func() bool { q, _ := b.Queue("q"); return q.Acquired == 0 && q.Consumers == 0 })
	}
	before := heap()
	for i := range uint32(3000) {
		p.send(&amqp.Attach{Name: fmt.Sprint(i), Handle: 1, Role: amqp.RoleReceiver, Source: from("q"), Target: &amqp.Target{}}, &amqp.Detach{Handle: 1, Closed: true})
		want[*amqp.Attach](p)
		want[*amqp.Detach](p)
	}
	if grown := int64(heap()) - int64(before); grown > 2<<20 {
		t.Errorf("%d bytes remain allocated after 3,000 links", grown)
	}
}

// The memory for incomplete messages is bounded across all peers, and a peer that uses much of it is refused.
func TestUnfinishedMessagesAreBounded(t *testing.T) {
	b, addr := start(t, broker.Options{PeerMemory: 8 << 20}, queue.Definition{Name: "q"})
	greedy := open(t, addr)
	greedy.sender(0, "q")
	part := make([]byte, 60_000)
	copy(part, []byte{0, 0x53, amqp.CodeData, 0xb0, 0x7f, 0xff, 0xff, 0xff})
	refused := make(chan amqp.Symbol, 1)
	go func() {
		for {
			f, _, err := greedy.next()
			if err != nil {
				close(refused)
				return
			}
			if d, ok := f.(*amqp.Detach); ok {
				refused <- d.Error.Condition
				return
			}
		}
	}()
	for range 200 {
		greedy.transfer(&amqp.Transfer{DeliveryID: amqp.Some[uint32](0), DeliveryTag: []byte{0}, More: true}, part)
	}
	if got := <-refused; got != amqp.ErrCondResourceLimitExceeded {
		t.Errorf("the link ended with %q", got)
	}
	p := open(t, addr)
	p.sender(0, "q")
	p.put(0, 0, nil, message("m"))
	if q, _ := b.Queue("q"); q.Count != 1 {
		t.Errorf("queue %+v", q.Stats)
	}
}

// Settling a delivery twice, or one that does not exist, changes nothing.
func TestSettledTwice(t *testing.T) {
	b, addr := start(t, broker.Options{}, queue.Definition{Name: "q"})
	p := open(t, addr)
	p.sender(0, "q")
	p.put(0, 0, nil, message("a"))
	p.put(0, 1, nil, message("b"))
	p.receiver(1, from("q"))
	p.send(credit(1, 0, 1))
	tr := want[*amqp.Transfer](p)
	for range 3 {
		p.settle(tr, amqp.StateAccepted)
		p.settle(tr, amqp.StateReleased)
	}
	p.send(&amqp.Disposition{Role: amqp.RoleReceiver, First: 0, Last: amqp.Some[uint32](1<<31 - 1), Settled: true, State: amqp.StateAccepted})
	p.send(credit(1, 1, 1))
	if _, payload := wantPayload[*amqp.Transfer](p); payload == nil {
		t.Error("no message was received")
	}
	if q, _ := b.Queue("q"); q.Count != 1 {
		t.Errorf("%d messages are left, want 1", q.Count)
	}
}

// FuzzInput sends arbitrary bytes after a valid handshake. The broker must neither crash nor hang.
func FuzzInput(f *testing.F) {
	attach := func(a *amqp.Attach) []byte { return amqp.AppendFrame(nil, 0, 0, a) }
	in := attach(&amqp.Attach{Name: "i", Source: &amqp.Source{}, Target: &amqp.Target{Address: amqp.Some("q")}, InitialDeliveryCount: amqp.Some[uint32](0)})
	out := attach(&amqp.Attach{Name: "o", Handle: 1, Role: amqp.RoleReceiver, Source: from("q"), Target: &amqp.Target{}})
	control := attach(&amqp.Attach{Name: "c", Handle: 2, Source: &amqp.Source{}, Coordinator: &amqp.Coordinator{}, InitialDeliveryCount: amqp.Some[uint32](0)})
	flow := amqp.AppendFrame(nil, 0, 0, credit(1, 0, 10))
	m := amqp.AppendTransferFrame(nil, 0, &amqp.Transfer{DeliveryID: amqp.Some[uint32](0), DeliveryTag: []byte{1}}, message("m"))
	declare := amqp.AppendTransferFrame(nil, 0, &amqp.Transfer{Handle: 2, DeliveryID: amqp.Some[uint32](1), DeliveryTag: []byte{2}}, message(amqp.Described{Descriptor: uint64(amqp.CodeDeclare), Value: amqp.List{}}))
	settle := amqp.AppendFrame(nil, 0, 0, &amqp.Disposition{Role: amqp.RoleReceiver, Settled: true, State: amqp.AppendModified(nil, true, true, nil)})
	var all []byte
	for _, b := range [][]byte{in, out, flow, m, settle, control, declare} {
		all = append(all, b...)
		f.Add(append([]byte(nil), all...))
	}
	b, err := broker.New(broker.Options{Name: "b"})
	if err != nil {
		f.Fatal(err)
	}
	f.Cleanup(func() { b.Close() })
	if err := b.Declare(queue.Definition{Name: "q", MaxCount: 100, DeadLetterAddress: "q"}); err != nil {
		f.Fatal(err)
	}
	start := append([]byte(nil), amqp.HeaderAMQP[:]...)
	start = amqp.AppendFrame(start, 0, 0, &amqp.Open{ContainerID: "f"})
	start = amqp.AppendFrame(start, 0, 0, &amqp.Begin{IncomingWindow: 1000, OutgoingWindow: 1000})
	f.Fuzz(func(t *testing.T, input []byte) {
		near, far := net.Pipe()
		served := make(chan error, 1)
		go func() { served <- b.Serve(context.Background(), far, nil) }()
		go func() {
			for buf := make([]byte, 4096); ; {
				if _, err := near.Read(buf); err != nil {
					return
				}
			}
		}()
		near.SetWriteDeadline(time.Now().Add(10 * time.Second))
		near.Write(start)
		near.Write(input)
		if len(input) > 4 {
			near.Write(binary.BigEndian.AppendUint32(nil, 1)) // no frame is so short
		}
		near.Close()
		select {
		case <-served:
		case <-time.After(20 * time.Second):
			t.Fatal("the connection does not end")
		}
	})
}

// The broker sends heartbeats as often as the peer asks, and closes a silent peer's connection with the reason.
func TestSilentPeerIsClosed(t *testing.T) {
	t.Parallel()
	_, addr := start(t, broker.Options{IdleTimeout: time.Second})
	p := connect(t, addr)
	p.nc.Write(amqp.HeaderAMQP[:])
	p.header(amqp.HeaderAMQP)
	p.send(&amqp.Open{ContainerID: "silent", IdleTimeout: amqp.Some[uint32](1000)})
	want[*amqp.Open](p)
	heartbeats := 0
	for ; ; heartbeats++ {
		if next, err := p.in.Peek(4); err != nil || binary.BigEndian.Uint32(next) != 8 {
			break
		}
		p.in.Discard(8)
	}
	if c := want[*amqp.Close](p); heartbeats == 0 || c.Error == nil || c.Error.Condition != amqp.ErrCondResourceLimitExceeded {
		t.Errorf("closed after %d heartbeats with %v", heartbeats, c.Error)
	}
}
