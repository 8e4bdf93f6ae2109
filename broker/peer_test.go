package broker_test

import (
	"bufio"
	"io"
	"net"
	"os"
	"reflect"
	"testing"
	"time"

	"qdrouter/amqp"
	"qdrouter/internal/testkit/rawpeer"
)

// scale returns the number of repetitions for a test: full with QDROUTER_FULL=1, and otherwise short.
func scale(short, full int) int {
	if os.Getenv("QDROUTER_FULL") == "1" {
		return full
	}
	return short
}

// peer is a client that a test scripts frame by frame.
type peer struct {
	t     testing.TB
	nc    net.Conn
	in    *bufio.Reader
	limit uint32 // the delivery-count up to which the last flow of a link lets the peer send
}

// connect connects and sends nothing.
func connect(t testing.TB, addr string) *peer {
	t.Helper()
	nc, err := connectTo(addr)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { nc.Close() })
	nc.SetReadDeadline(time.Now().Add(2 * time.Minute))
	return &peer{t: t, nc: nc, in: bufio.NewReader(nc)}
}

// open connects, opens the connection and begins a session on channel 0.
func open(t testing.TB, addr string) *peer {
	t.Helper()
	p := connect(t, addr)
	p.nc.Write(amqp.HeaderAMQP[:])
	p.header(amqp.HeaderAMQP)
	p.send(&amqp.Open{ContainerID: "peer"})
	want[*amqp.Open](p)
	p.begin()
	return p
}

func (p *peer) begin() *amqp.Begin {
	p.t.Helper()
	p.send(&amqp.Begin{IncomingWindow: 1000, OutgoingWindow: 1000})
	return want[*amqp.Begin](p)
}

func (p *peer) header(wanted amqp.ProtocolHeader) {
	p.t.Helper()
	var h amqp.ProtocolHeader
	if _, err := io.ReadFull(p.in, h[:]); err != nil || h != wanted {
		p.t.Fatalf("header %q, %v, want %q", h[:], err, wanted[:])
	}
}

// send sends frames.
func (p *peer) send(list ...amqp.Performative) {
	p.t.Helper()
	var b []byte
	for _, f := range list {
		b = amqp.AppendFrame(b, amqp.FrameAMQP, 0, f)
	}
	if _, err := p.nc.Write(b); err != nil {
		p.t.Fatal(err)
	}
}

// transfer sends a transfer.
func (p *peer) transfer(t *amqp.Transfer, payload []byte) {
	p.t.Helper()
	if _, err := p.nc.Write(amqp.AppendTransferFrame(nil, 0, t, payload)); err != nil {
		p.t.Fatal(err)
	}
}

// next reads a frame.
func (p *peer) next() (amqp.Performative, []byte, error) {
	f, err := rawpeer.ReadFrame(p.in)
	if flow, ok := f.Body.(*amqp.Flow); ok && flow.Handle.Set {
		p.limit = flow.DeliveryCount.V + flow.LinkCredit.V
	}
	return f.Body, f.Payload, err
}

// want reads the next frame, which must be of type P. It skips flow frames unless P is a flow.
func want[P amqp.Performative](p *peer) P {
	p.t.Helper()
	f, _ := wantPayload[P](p)
	return f
}

func wantPayload[P amqp.Performative](p *peer) (P, []byte) {
	p.t.Helper()
	for {
		f, payload, err := p.next()
		if err != nil {
			p.t.Fatalf("%v, want %v", err, reflect.TypeFor[P]())
		}
		if got, ok := f.(P); ok {
			return got, payload
		}
		if _, flow := f.(*amqp.Flow); !flow {
			p.t.Fatalf("%T%+v, want %v", f, f, reflect.TypeFor[P]())
		}
	}
}

// flow reads frames until a flow satisfies wanted.
func (p *peer) flow(wanted func(*amqp.Flow) bool) {
	p.t.Helper()
	for {
		f, _, err := p.next()
		if err != nil {
			p.t.Fatal(err)
		}
		if flow, ok := f.(*amqp.Flow); ok && wanted(flow) {
			return
		}
	}
}

func message(body any) []byte { return (&amqp.Message{Body: body}).Append(nil) }

// credit returns a flow that grants n credits at the delivery-count count.
func credit(handle, count, n uint32) *amqp.Flow {
	return &amqp.Flow{IncomingWindow: 1000, OutgoingWindow: 1000, Handle: amqp.Some(handle), DeliveryCount: amqp.Some(count), LinkCredit: amqp.Some(n)}
}

// sender attaches a link on which the peer sends, and waits for credit.
func (p *peer) sender(handle uint32, address string) {
	p.t.Helper()
	target := &amqp.Target{}
	if address != "" {
		target.Address = amqp.Some(address)
	}
	p.send(&amqp.Attach{Name: "in " + address, Handle: handle, Source: &amqp.Source{}, Target: target, InitialDeliveryCount: amqp.Some[uint32](0)})
	if a := want[*amqp.Attach](p); a.Target == nil {
		p.t.Fatalf("refused: %+v", want[*amqp.Detach](p).Error)
	}
}

// put sends a message, and returns the outcome.
func (p *peer) put(handle, id uint32, state amqp.Raw, payload []byte) *amqp.Disposition {
	p.t.Helper()
	p.transfer(&amqp.Transfer{Handle: handle, DeliveryID: amqp.Some(id), DeliveryTag: []byte{byte(id)}, State: state}, payload)
	return want[*amqp.Disposition](p)
}

// receiver attaches a link on which the peer receives.
func (p *peer) receiver(handle uint32, s *amqp.Source) *amqp.Attach {
	p.t.Helper()
	p.send(&amqp.Attach{Name: "out " + s.Address.V, Handle: handle, Role: amqp.RoleReceiver, Source: s, Target: &amqp.Target{}})
	return want[*amqp.Attach](p)
}

func from(address string) *amqp.Source { return &amqp.Source{Address: amqp.Some(address)} }

// settle gives a delivery an outcome.
func (p *peer) settle(tr *amqp.Transfer, state amqp.Raw) {
	p.send(&amqp.Disposition{Role: amqp.RoleReceiver, First: tr.DeliveryID.V, Settled: true, State: state})
}

// text returns the body and the delivery-count of a message.
func text(t testing.TB, payload []byte) (body any, count uint32) {
	t.Helper()
	m, err := amqp.DecodeMessage(payload)
	if err != nil {
		t.Fatal(err)
	}
	if m.Header != nil {
		count = m.Header.DeliveryCount
	}
	return m.Body, count
}
