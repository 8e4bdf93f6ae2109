package protocol

import (
	"encoding/binary"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"os"
	"runtime"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"qdrouter/amqp"
	"qdrouter/internal/testkit/rawpeer"
	"qdrouter/router"
	"qdrouter/tests/internal/rig"
)

// resources is the process's resource use that the router does not count itself.
type resources struct {
	heap        uint64 // bytes of live objects
	descriptors int
	goroutines  int
}

func measureResources(t *testing.T) (now resources) {
	t.Helper()
	runtime.GC()
	runtime.GC() // also collects objects released by finalizers and pools
	var m runtime.MemStats
	runtime.ReadMemStats(&m)
	fds, err := os.ReadDir("/proc/self/fd")
	if err != nil {
		t.Skip(err)
	}
	return resources{m.HeapAlloc, len(fds), runtime.NumGoroutine()}
}

// An abuse generates the complete input of one kind of misbehaving peer.
type abuse struct {
	name  string
	input func(rnd *rand.Rand) []byte
}

var abuses = []abuse{
	{"random bytes", func(rnd *rand.Rand) []byte { return randomBytes(rnd, 2000) }},
	{"random bytes after a header", func(rnd *rand.Rand) []byte {
		return append(amqp.HeaderAMQP[:], randomBytes(rnd, 2000)...)
	}},
	{"random bytes after a SASL header", func(rnd *rand.Rand) []byte {
		return append(amqp.HeaderSASL[:], randomBytes(rnd, 2000)...)
	}},
	{"random frames after an open", func(rnd *rand.Rand) []byte {
		b := validConversation(1)
		for range 1 + rnd.IntN(10) {
			body := randomBytes(rnd, 300)
			b = append(b, customFrame(uint32(8+len(body)), 2, 0, uint16(rnd.IntN(3)))...)
			b = append(b, body...)
		}
		return b
	}},
	{"random performatives", func(rnd *rand.Rand) []byte { // well-formed frames with random fields
		b := validConversation(5)
		for range 1 + rnd.IntN(10) {
			body := []byte{0x00, 0x53, byte(0x10 + rnd.IntN(9)), 0xd0}
			n := rnd.IntN(12)
			var list []byte
			for range n {
				list = append(list, randomValue(rnd, 3)...)
			}
			body = binary.BigEndian.AppendUint32(body, uint32(4+len(list)))
			body = binary.BigEndian.AppendUint32(body, uint32(n))
			body = append(body, list...)
			b = append(b, customFrame(uint32(8+len(body)), 2, 0, uint16(rnd.IntN(2)))...)
			b = append(b, body...)
		}
		return b
	}},
	{"a conversation with mistakes", func(rnd *rand.Rand) []byte {
		b := validConversation(1 << 10)
		for range 1 + rnd.IntN(3) {
			b[8+rnd.IntN(len(b)-8)] = byte(rnd.Uint32())
		}
		return b
	}},
	{"a truncated conversation", func(rnd *rand.Rand) []byte {
		b := validConversation(1 << 10)
		return b[:rnd.IntN(len(b))]
	}},
	{"frames of a conversation out of order", func(rnd *rand.Rand) []byte {
		var frames [][]byte
		for rest := validConversation(1 << 10)[8:]; len(rest) > 0; {
			n := binary.BigEndian.Uint32(rest)
			frames = append(frames, rest[:n])
			rest = rest[n:]
		}
		rnd.Shuffle(len(frames)-2, func(i, j int) { frames[i+2], frames[j+2] = frames[j+2], frames[i+2] })
		return append(amqp.HeaderAMQP[:], slices.Concat(frames...)...)
	}},
}

func randomBytes(rnd *rand.Rand, most int) []byte {
	b := make([]byte, rnd.IntN(most))
	for i := range b {
		b[i] = byte(rnd.Uint32())
	}
	return b
}

// randomValue returns a correctly encoded random value.
func randomValue(rnd *rand.Rand, depth int) []byte {
	var v any
	switch rnd.IntN(12) {
	case 0:
		v = nil
	case 1:
		v = rnd.IntN(2) == 0
	case 2:
		v = rnd.Uint32()
	case 3:
		v = uint32(rnd.IntN(4))
	case 4:
		v = uint8(rnd.Uint32())
	case 5:
		v = fmt.Sprint("abuse", rnd.IntN(3))
	case 6:
		v = amqp.Symbol("amqp:accepted:list")
	case 7:
		v = randomBytes(rnd, 10)
	case 8:
		v = rnd.Uint64()
	default:
		if depth == 0 {
			return amqp.AppendValue(nil, uint16(rnd.Uint32()))
		}
		var list amqp.List
		for range rnd.IntN(4) {
			x, _, err := amqp.DecodeValue(randomValue(rnd, depth-1))
			if err != nil {
				panic(err)
			}
			list = append(list, x)
		}
		switch rnd.IntN(3) {
		case 0:
			v = list
		case 1:
			v = amqp.Described{Descriptor: uint64(0x20 + rnd.IntN(0x20)), Value: list}
		default:
			m := amqp.Map{}
			for i, x := range list {
				m = append(m, amqp.MapEntry{Key: amqp.Symbol(fmt.Sprint("x-opt-qd.", i)), Value: x})
			}
			v = m
		}
	}
	return amqp.AppendValue(nil, v)
}

// validConversation returns the protocol header and the first n frames of a valid conversation, which has links in both directions,
// short and long messages, settlements and a drain.
func validConversation(n int) []byte {
	all := []amqp.Performative{
		&amqp.Open{ContainerID: "abuse", IdleTimeout: amqp.Some(uint32(60_000))},
		&amqp.Begin{IncomingWindow: 1000, OutgoingWindow: 1000},
		&amqp.Attach{Name: "in", Handle: 0, Role: amqp.RoleReceiver, Source: fullSource("abuse/q"), Target: fullTarget("abuse/q")},
		&amqp.Attach{Name: "out", Handle: 1, Source: fullSource("abuse/q"), Target: fullTarget("abuse/q"), InitialDeliveryCount: amqp.Some(uint32(0))},
		&amqp.Attach{Name: "any", Handle: 2, Source: &amqp.Source{}, Target: &amqp.Target{}, InitialDeliveryCount: amqp.Some(uint32(0))},
		&amqp.Attach{Name: "dynamic", Handle: 3, Role: amqp.RoleReceiver, Source: &amqp.Source{Dynamic: true}, Target: &amqp.Target{}},
		&amqp.Flow{Handle: amqp.Some(uint32(0)), LinkCredit: amqp.Some(uint32(5)), DeliveryCount: amqp.Some(uint32(0)),
			NextIncomingID: amqp.Some(uint32(0)), IncomingWindow: 1000, OutgoingWindow: 1000},
		&amqp.Begin{IncomingWindow: 1000, OutgoingWindow: 1000},
	}
	b := slices.Clone(amqp.HeaderAMQP[:])
	for i, p := range all {
		if i >= n {
			return b
		}
		b = append(b, frame(uint16(i/7), p)...)
	}
	message := (&amqp.Message{
		Header:             &amqp.Header{Durable: true},
		MessageAnnotations: amqp.Map{entry("x-opt-qd.to", "abuse/q"), entry("x-opt-qd.trace", amqp.List{"0/A"}), entry("u", int32(1))},
		Properties:         &amqp.Properties{To: amqp.Some("abuse/q"), ReplyTo: amqp.Some("abuse/r")},
		Body:               "abuse",
	}).Append(nil)
	id := uint32(0)
	transfer := func(handle uint32, payload []byte, settled, more, aborted bool, first bool) {
		t := &amqp.Transfer{Handle: handle, More: more, Aborted: aborted}
		if first {
			t.DeliveryID, t.DeliveryTag, t.Settled = amqp.Some(id), []byte{byte(id)}, amqp.Some(settled)
			id++
		}
		b = amqp.AppendTransferFrame(b, 0, t, payload)
	}
	for i := range 4 {
		transfer(2, message, i%2 == 0, false, false, true)
	}
	transfer(2, message[:20], false, true, false, true)
	transfer(2, message[20:], false, false, false, false)
	transfer(2, message[:20], false, true, false, true)
	transfer(2, nil, false, false, true, false)
	long := (&amqp.Message{Properties: &amqp.Properties{To: amqp.Some("abuse/q")}, Body: make([]byte, 150_000), BodyKind: amqp.BodyData}).Append(nil)
	pieces := rawpeer.Split(long, 16_000)
	for i, piece := range pieces {
		transfer(2, piece, true, i < len(pieces)-1, false, i == 0)
	}
	for _, p := range []amqp.Performative{
		&amqp.Disposition{Role: amqp.RoleReceiver, First: 0, Last: amqp.Some(uint32(2)), Settled: true, State: amqp.StateAccepted},
		&amqp.Disposition{Role: amqp.RoleSender, First: 0, Last: amqp.Some(uint32(5)), Settled: true},
		&amqp.Flow{Handle: amqp.Some(uint32(0)), LinkCredit: amqp.Some(uint32(5)), DeliveryCount: amqp.Some(uint32(2)), Drain: true, Echo: true,
			NextIncomingID: amqp.Some(uint32(2)), IncomingWindow: 1000, OutgoingWindow: 1000},
		&amqp.Detach{Handle: 0, Closed: true},
		&amqp.Detach{Handle: 1},
		&amqp.Attach{Name: "out", Handle: 1, Source: fullSource("abuse/q"), Target: &amqp.Target{Dynamic: true}, InitialDeliveryCount: amqp.Some(uint32(0))},
		&amqp.End{},
		&amqp.Close{},
	} {
		b = append(b, frame(0, p)...)
	}
	return b
}

// The conversation that TestBadInput corrupts is valid.
func TestValidConversation(t *testing.T) {
	r := startRouter(t, withStrip("no"))
	before := r.counts()
	p := r.dial(t)
	p.Write(validConversation(1 << 10))
	p.ExpectHeader(amqp.HeaderAMQP)
	if c := rawpeer.Take[*amqp.Close](p); c.Error != nil {
		t.Errorf("closed with %v", c.Error)
	}
	r.checkHealthy(t, before)
}

// Thousands of connections that send garbage leak no memory, descriptors or goroutines, and do not affect other clients.
// QDROUTER_FULL=1 makes ten thousand.
func TestBadInput(t *testing.T) {
	r := startRouter(t, withStrip("no"), func(c *rawConfig) {
		c.router.Log.(*rawLog).minLevel = router.Critical + 1
		c.conn.IdleTimeout = time.Minute
	})
	before := r.counts()
	b := r.bystander(t)
	count := rig.Scale(1000, 10_000)
	seed := uint64(time.Now().UnixNano())
	t.Logf("seed %d", seed)
	run := func(from, to int) {
		t.Helper()
		var next atomic.Int64
		next.Store(int64(from))
		var peers sync.WaitGroup
		for range 20 {
			peers.Go(func() {
				for {
					i := int(next.Add(1) - 1)
					if i >= to {
						return
					}
					a := abuses[i%len(abuses)]
					if err := r.sendGarbage(a.input(rand.New(rand.NewPCG(seed, uint64(i)))), i%3); err != nil {
						t.Errorf("connection %d, %s: %v", i, a.name, err)
					}
				}
			})
		}
		peers.Wait()
		r.awaitCounts(t, before.plus(2, 2, 1)) // the bystander's connections, links and address
	}
	run(0, count/10)
	early := measureResources(t)
	run(count/10, count)
	var late resources
	rig.Eventually(t, rawWait, func() bool {
		late = measureResources(t)
		return late.descriptors <= early.descriptors && late.goroutines <= early.goroutines && late.heap <= early.heap+4<<20
	}, func() string { return fmt.Sprintf("the process uses %+v, and used %+v early in the test", late, early) })
	t.Logf("the process used %+v early in the test and %+v at the end", early, late)
	b.stop(t)
	r.checkHealthy(t, before)
}

// sendGarbage sends bytes on a new connection, and then disconnects: gracefully, at once, or with a reset.
func (r *rawRouter) sendGarbage(input []byte, how int) error {
	nc, err := net.Dial("tcp", r.ln.Addr().String())
	if err != nil {
		return err
	}
	defer nc.Close()
	_ = nc.SetDeadline(time.Now().Add(rawWait))
	tcp := nc.(*net.TCPConn)
	done := make(chan struct{})
	go func() { // discard the replies, so that the router's writes do not block
		defer close(done)
		_, err = io.Copy(io.Discard, nc)
	}()
	_, _ = nc.Write(input)
	switch how {
	case 0:
		_ = tcp.CloseWrite()
	case 1:
		_ = nc.Close()
	case 2:
		_ = tcp.SetLinger(0)
		_ = nc.Close()
	}
	<-done
	if how == 0 && err != nil && rawpeer.IsTimeout(err) {
		return fmt.Errorf("the router did not close the connection: %w", err)
	}
	return nil
}
