package router

import (
	"encoding/binary"
	"fmt"
	"runtime"
	"testing"

	"qdrouter/address"
	"qdrouter/amqp"
	"qdrouter/internal/tap"
	"qdrouter/internal/testkit/alloctest"
	"qdrouter/internal/testkit/testsize"
)

// readMessages is the number of messages in one read of the benchmarks.
const readMessages = 64

// millAddress is too long for a string on the stack.
const millAddress = "examples/an-address-of-more-than-thirty-two-octets"

// A mill is a load generator that sends messages through a router in rounds, without any client work in between. The frames of a
// read are encoded once, and only their ids change.
type mill struct {
	senders   []*millEnd
	receivers []*millEnd
	settled   bool
}

// A millEnd is a connection whose frames are written by hand.
type millEnd struct {
	p    *peer
	buf  []byte
	ids  []int // offsets of the delivery counters in buf
	next uint32
	got  uint32 // deliveries since the last disposition
}

// newMill connects senders to the receivers of one address. The senders attach to address, and their messages have to in their
// properties.
func newMill(t testing.TB, g *rig, senders, receivers int, address, to string, settled bool, size int) *mill {
	m := &mill{settled: settled}
	wide := func(o *ConnOptions, cfg *amqp.ConnConfig) { o.StripOut, o.StripIn = g.strip, g.strip }
	body := plain(string(make([]byte, size)))
	if to != "" {
		body = addressed(to, string(make([]byte, size)))
	}
	for range receivers {
		x := &millEnd{p: g.peer(wide)}
		x.p.s.WindowTarget = 1<<31 - 1
		x.p.receiver(millAddress, 1<<31-1)
		d := amqp.Disposition{Role: amqp.RoleReceiver, First: 1 << 31, Last: amqp.Some(uint32(1 << 31)), Settled: true, State: amqp.StateAccepted}
		x.buf = amqp.AppendDispositionFrame(nil, 0, &d)
		x.ids = []int{16, 21}
		m.receivers = append(m.receivers, x)
	}
	for range senders {
		x := &millEnd{p: g.peer(wide)}
		e := x.p.sender(address)
		for i := range readMessages {
			if g.messageAt != nil {
				body = g.messageAt(i)
			}
			start := len(x.buf)
			f := amqp.Transfer{Handle: e.l.Handle(), DeliveryID: amqp.Some(uint32(1 << 31)), DeliveryTag: []byte("tag"), MessageFormat: amqp.Some(uint32(0)), Settled: amqp.Some(settled)}
			x.buf = amqp.AppendTransferFrame(x.buf, 0, &f, body)
			x.ids = append(x.ids, start+16)
		}
		m.senders = append(m.senders, x)
	}
	for _, x := range append(m.senders, m.receivers...) {
		for _, at := range x.ids {
			if got := binary.BigEndian.Uint32(x.buf[at:]); got != 1<<31 {
				t.Fatalf("no id at %d: %#x", at, got)
			}
		}
		x.p.w.sink = x.count
		x.p.done = true // the rig must not pump it until the end
		t.Cleanup(func() { x.p.done = false })
	}
	return m
}

// count counts the transfers in the router's output.
func (x *millEnd) count(p []byte) {
	for len(p) > 0 {
		if p[10] == amqp.CodeTransfer {
			x.got++
		}
		p = p[binary.BigEndian.Uint32(p):]
	}
}

func (x *millEnd) read(t testing.TB) {
	x.p.c.Begin()
	x.input(t)
	x.p.c.End()
}

func (x *millEnd) input(t testing.TB) {
	if _, err := x.p.c.Input(x.buf); err != nil {
		t.Fatal(err)
	}
}

// renumber gives the deliveries of the next read their ids.
func (x *millEnd) renumber() {
	for _, at := range x.ids {
		binary.BigEndian.PutUint32(x.buf[at:], x.next)
		x.next++
	}
}

// round performs one read of every sender, and then the receivers' replies.
func (m *mill) round(t testing.TB) {
	for _, x := range m.senders {
		x.renumber()
		x.read(t)
	}
	for _, x := range m.receivers {
		if !m.settled && x.got > 0 {
			binary.BigEndian.PutUint32(x.buf[x.ids[0]:], x.next)
			binary.BigEndian.PutUint32(x.buf[x.ids[1]:], x.next+x.got-1)
			x.read(t)
		}
		x.next += x.got
		x.got = 0
	}
}

// mills are the loads of the benchmarks.
var mills = []struct {
	name               string
	senders, receivers int
	address, to        string
	dist               Distribution
	settled, annotate  bool
	policy             bool
}{
	{name: "1x1", senders: 1, receivers: 1, address: millAddress},
	{name: "1x1settled", senders: 1, receivers: 1, address: millAddress, settled: true},
	{name: "4x4", senders: 4, receivers: 4, address: millAddress},
	{name: "multicast10", senders: 1, receivers: 10, address: millAddress, dist: Multicast},
	{name: "multicast10settled", senders: 1, receivers: 10, address: millAddress, dist: Multicast, settled: true},
	{name: "anonymous", senders: 1, receivers: 1, to: "amqp:/" + millAddress},
	{name: "1x1policy", senders: 1, receivers: 1, address: millAddress, policy: true},
	{name: "anonymousPolicy", senders: 1, receivers: 1, to: "amqp:/" + millAddress, policy: true},
	{name: "annotated", senders: 1, receivers: 1, address: millAddress, annotate: true},
	{name: "annotatedAnonymous", senders: 1, receivers: 1, to: millAddress, annotate: true},
	{name: "50x50", senders: 50, receivers: 50, address: millAddress},
}

// underPolicy applies policy rights to the peers of a rig, if on is set.
func underPolicy(on bool) func(*Options) {
	list := address.NewList([]string{"other", "amqp:/" + millAddress, "examples/*", "${user}.*"})
	rights := &Rights{Sources: list, Targets: list, AnonymousSender: true, MaxMessageSize: 1 << 20}
	return func(o *Options) {
		if on {
			o.Admit = func(*Opening) Admission { return Admission{Vhost: "v", Rights: rights, Denials: new(Denials)} }
		}
	}
}

func BenchmarkForward(b *testing.B) {
	for _, tt := range mills {
		b.Run(tt.name, func(b *testing.B) {
			g := newRig(b, underPolicy(tt.policy), AddressConfig{Prefix: millAddress, Distribution: tt.dist, Priority: -1})
			g.strip = !tt.annotate
			m := newMill(b, g, tt.senders, tt.receivers, tt.address, tt.to, tt.settled, 100)
			m.round(b)
			b.ReportAllocs()
			rounds := 0
			for b.Loop() {
				m.round(b)
				rounds++
			}
			b.ReportMetric(float64(b.Elapsed().Nanoseconds())/float64(rounds*readMessages*tt.senders), "ns/msg")
		})
	}
}

// BenchmarkTraced measures the cost of spans. All messages have trace properties, and 1 in 64 is sampled.
func BenchmarkTraced(b *testing.B) {
	for _, tt := range []struct {
		name          string
		on, someTrace bool
	}{{"off", false, true}, {"on, no message is traced", true, false}, {"on", true, true}} {
		b.Run(tt.name, func(b *testing.B) {
			g := newRig(b, nil)
			g.strip = true
			if tt.someTrace {
				g.messageAt = func(i int) []byte {
					text := []byte(testParent)
					if i > 0 {
						text[len(text)-1] = '0'
					}
					return withProperties(string(make([]byte, 100)), amqp.MapEntry{Key: "traceparent", Value: string(text)})
				}
			}
			if tt.on {
				g.r.SetTracing(&Tracing{Share: 1, Done: func(*Span) {}})
			}
			m := newMill(b, g, 1, 1, millAddress, "", false, 100)
			m.round(b)
			b.ReportAllocs()
			for b.Loop() {
				m.round(b)
			}
			b.ReportMetric(float64(b.Elapsed().Nanoseconds())/float64(b.N*readMessages), "ns/msg")
		})
	}
}

// BenchmarkTapped measures the cost of a tap. The tap of the address is full, as at any high rate.
func BenchmarkTapped(b *testing.B) {
	for _, tt := range [][2]string{{"no tap", ""}, {"another address", "other"}, {"the address", millAddress}} {
		b.Run(tt[0], func(b *testing.B) {
			g := newRig(b, nil)
			g.strip = true
			if tt[1] != "" {
				t, _ := g.r.Taps().Open("t", tap.Selection{Address: tt[1], Replies: true}, tap.Owner{}, func(string) bool { return true })
				defer g.r.Taps().Close(t)
			}
			m := newMill(b, g, 1, 1, millAddress, "", false, 100)
			m.round(b)
			b.ReportAllocs()
			for b.Loop() {
				m.round(b)
			}
			b.ReportMetric(float64(b.Elapsed().Nanoseconds())/float64(b.N*readMessages), "ns/msg")
		})
	}
}

// Forwarding allocates nothing in the steady state (design: garbage).
func TestNoAllocations(t *testing.T) {
	testsize.Heavy(t) // the race detector also makes sync.Pool drop items, so allocations could not be counted
	for _, tt := range mills {
		t.Run(tt.name, func(t *testing.T) {
			g := newRig(t, underPolicy(tt.policy), AddressConfig{Prefix: millAddress, Distribution: tt.dist, Priority: -1})
			g.strip = !tt.annotate
			m := newMill(t, g, tt.senders, tt.receivers, tt.address, tt.to, tt.settled, 100)
			// AllocsPerRun does this too, and would lose the pooled batches that have grown on another CPU.
			defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(1))
			for range 50 * tt.senders { // the buffers of a batch grow until each destination has had its largest share
				m.round(t)
			}
			if n := alloctest.Count(100, func() { m.round(t) }); n != 0 {
				t.Errorf("%v allocations for %d messages", n, readMessages*tt.senders)
			}
		})
	}
}

// A reader whose socket never runs dry does not accumulate data that it has finished with.
func TestLongRead(t *testing.T) {
	g := newRig(t, nil)
	m := newMill(t, g, 1, 1, millAddress, "", true, 100)
	x := m.senders[0]
	defer x.p.c.End()
	for range 200 {
		x.p.c.Begin() // and no End before the next
		x.renumber()
		x.input(t)
	}
	b := x.p.c.reader.b
	if n := cap(b.arena); n > 1<<16 {
		t.Errorf("%d bytes of annotations are kept", n)
	}
	if len(b.messages) != 0 || len(b.links) != 0 || len(b.pending) != 0 {
		t.Errorf("%d messages, %d links, %d pending", len(b.messages), len(b.links), len(b.pending))
	}
}

// BenchmarkAttach measures a client that connects and, in one read, attaches 20 receivers to different addresses.
func BenchmarkAttach(b *testing.B) {
	const links = 20
	g := newRig(b, func(o *Options) { o.Log = quietLog{} })
	opening := amqp.AppendFrame(nil, 0, 0, &amqp.Open{ContainerID: "client", Hostname: amqp.Some("localhost")})
	opening = amqp.AppendFrame(opening, 0, 0, &amqp.Begin{IncomingWindow: 1 << 20, OutgoingWindow: 1 << 20})
	n := 0
	var attaches []byte
	var conns []*Conn
	b.ReportAllocs()
	for b.Loop() {
		attaches = attaches[:0]
		for i := range uint32(links) {
			n++
			attaches = amqp.AppendFrame(attaches, 0, 0, &amqp.Attach{Name: fmt.Sprint("l", i), Handle: i, Role: amqp.RoleReceiver,
				Source: &amqp.Source{Address: amqp.Some(fmt.Sprint("examples.", n))}, Target: &amqp.Target{}})
		}
		w := newWire()
		w.sink = func([]byte) {}
		c := g.r.NewConn(connOptions(g), w)
		conns = append(conns, c)
		for _, read := range [][]byte{opening, attaches} {
			c.Begin()
			if _, err := c.Input(read); err != nil {
				b.Fatal(err)
			}
			c.End()
		}
	}
	b.ReportMetric(float64(b.Elapsed().Nanoseconds())/float64(b.N*links), "ns/link")
	for _, c := range conns {
		c.Done()
	}
}

// quietLog is a logger with every level disabled.
type quietLog struct{}

func (quietLog) Enabled(string, Level) bool { return false }
func (quietLog) Log(string, Level, string)  {}
