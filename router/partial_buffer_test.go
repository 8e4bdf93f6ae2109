package router

import (
	"encoding/binary"
	"fmt"
	"math/rand/v2"
	"runtime"
	"slices"
	"testing"

	"qdrouter/amqp"
	"qdrouter/internal/testkit/alloctest"
	"qdrouter/internal/testkit/testsize"
	"qdrouter/router/internal/annotation"
)

// Released buffers are overwritten in these tests (TestMain, readOnce), so a message that still refers to one arrives
// damaged.

func randomBody(rng *rand.Rand, size int) string {
	b := make([]byte, size+8)
	for i := 0; i < size; i += 8 {
		binary.LittleEndian.PutUint64(b[i:], rng.Uint64())
	}
	return string(b[:size])
}

// readInPieces gives the router what a peer has encoded, in reads whose sizes next chooses.
func (p *peer) readInPieces(next func() int) {
	p.eng.Prepare()
	data, have := p.eng.Out, 0
	for p.eng.Out = nil; len(data) > 0; {
		have = min(have+next(), len(data), readBufferSize)
		used, err := readOnce(p.c, data[:have], p.g.busy)
		if err != nil {
			p.g.t.Fatal(err)
		}
		data, have = data[used:], have-used
	}
	p.g.run()
}

// Messages of several frames arrive intact and in order, however their frames are cut and interleaved, however the
// reads are cut, and whether or not they wait for credit.
func TestReusedBuffersNeverCorruptMessages(t *testing.T) {
	seeds := uint64(150)
	if testsize.Race || testing.Short() {
		seeds = 20
	}
	for seed := range seeds {
		t.Run(fmt.Sprint("seed ", seed), func(t *testing.T) { forwardRandomFrames(t, rand.New(rand.NewPCG(seed, 26))) })
	}
}

// A randomLink is a sender in the middle of its messages, and the receivers of its address.
type randomLink struct {
	sender    *end
	receivers []*end
	current   *sending
	body      string
	rest      []byte
	want      []string
}

func forwardRandomFrames(t *testing.T, rng *rand.Rand) {
	pick := func(sizes ...int) int { return sizes[rng.IntN(len(sizes))] }
	g := newRig(t, func(o *Options) { o.Log = quietLog{} }, AddressConfig{Prefix: "q", Distribution: Multicast, Priority: -1})
	from := g.peer(func(o *ConnOptions, _ *amqp.ConnConfig) { o.MaxFrameSize = uint32(pick(4200, 16384, 65536)) })
	links := make([]randomLink, 1+rng.IntN(3))
	for i := range links {
		address := fmt.Sprint("q.", i)
		for range 1 + rng.IntN(2) {
			to := g.peer(func(o *ConnOptions, cfg *amqp.ConnConfig) {
				o.StripOut, cfg.MaxFrameSize, cfg.SessionFrames = rng.IntN(3) > 0, uint32(pick(512, 16384, 65536)), uint32(pick(0, 0, 3))
			})
			links[i].receivers = append(links[i].receivers, to.receiver(address, uint32(pick(0, 2, 1000))))
		}
		links[i].sender = from.sender(address)
	}
	g.busy = rng.IntN(5) > 0
	reads := func() int { return 1 + rng.IntN(pick(100, 20000, readBufferSize, 1<<20, 1<<20)) }
	step := func(l *randomLink) {
		if l.current == nil {
			l.body = randomBody(rng, rng.IntN(pick(10, 5000, 20000, 20000, 70000, 140000, 300000)))
			l.current, l.rest = l.sender.start(&amqp.OutDelivery{}), plain(l.body)
			if key := []amqp.Symbol{"", "", annotation.KeyIngress, "x-opt-mine"}[rng.IntN(4)]; key != "" { // which the router rewrites
				annotations := amqp.AppendValue([]byte{0, 0x53, amqp.CodeMessageAnnotations}, amqp.Map{{Key: key, Value: "0/A"}})
				l.rest = append(annotations, l.rest...)
			}
		}
		n := min(len(l.rest), pick(0, 1, 30, 4096, 5000, 16000, 16000, 1<<20, 1<<20))
		if rng.IntN(60) == 0 && l.current.begun {
			l.current.abort()
			l.current = nil
			return
		}
		last := n == len(l.rest) && rng.IntN(4) > 0 // else an empty frame may end it
		l.current.frames(l.rest[:n], last)
		if l.rest = l.rest[n:]; last {
			l.want, l.current = append(l.want, l.body), nil
		}
	}
	for range 30 {
		l := &links[rng.IntN(len(links))]
		for range pick(1, 1, 3) {
			step(l)
		}
		switch rng.IntN(12) {
		case 0:
			from.readInPieces(reads)
		case 1:
			from.eng.Out = append(from.eng.Out, 0, 0, 0, 8, 2, 0, 0, 0) // an empty frame
		case 2:
			l.receivers[0].l.Grant(1)
		}
	}
	for i := range links {
		for links[i].current != nil {
			step(&links[i])
		}
	}
	from.readInPieces(reads)
	for i, l := range links {
		for _, r := range l.receivers {
			if r.grant(1000); !slices.Equal(r.bodies(), l.want) {
				t.Errorf("link %d: %d messages arrived, which are not the %d that were sent", i, len(r.bodies()), len(l.want))
			}
		}
	}
}

// The same for every place at which two reads can meet, with a tiny message of another link between two frames.
func TestEveryCutOfTheReads(t *testing.T) {
	testsize.Heavy(t)
	g := newRig(t, func(o *Options) { o.Log = quietLog{} })
	to, from := g.peer(nil), g.peer(nil)
	long, short := to.receiver("long", 1<<30), to.receiver("short", 1<<30)
	a, b := from.sender("long"), from.sender("short")
	g.busy = true
	rng := rand.New(rand.NewPCG(1, 26))
	for cut, size := 1, 2; cut < size; cut++ {
		body := randomBody(rng, 4200)
		message := plain(body)
		x := a.start(&amqp.OutDelivery{Settled: true})
		x.more(message[:4100])
		x.more(message[4100:4150])
		b.sendSettled("")
		x.last(message[4150:])
		size = len(from.eng.Out)
		pieces := []int{cut}
		from.readInPieces(func() int {
			pieces = append(pieces, size)
			return pieces[len(pieces)-2]
		})
		if !slices.Equal(long.bodies(), []string{body}) || !slices.Equal(short.bodies(), []string{""}) {
			t.Fatalf("cut at %d of %d: a message is missing or damaged", cut, size)
		}
		long.got, short.got = nil, nil
	}
}

// Forwarding messages of several frames allocates nothing and takes one write for each read.
func TestSeveralFramesWithoutAllocation(t *testing.T) {
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(1)) // as in AllocsPerRun, because each processor has its own pools
	for _, size := range []int{16 << 10, 64 << 10} {
		for _, strip := range []bool{true, false} {
			g := newRig(t, nil)
			to := g.peer(func(o *ConnOptions, cfg *amqp.ConnConfig) { o.StripOut, cfg.MaxFrameSize = strip, 16384 })
			to.s.WindowTarget = 1<<31 - 1
			r, from := to.receiver("q", 1<<30), g.peer(nil)
			s := from.sender("q")
			const messages = 250
			from.s.WindowTarget = 1<<31 - 1
			for range messages {
				s.sendSettled(string(make([]byte, size)))
			}
			data, writes, reads := from.eng.Out, 0, 0
			from.eng.Out = nil
			to.w.sink, from.w.sink = func([]byte) { writes++ }, func([]byte) {}
			read := func() {
				buf := from.c.BorrowBuffer()
				from.c.Begin()
				used, err := from.c.Input(buf[:copy(buf, data)])
				if err != nil {
					t.Fatal(err)
				}
				from.c.End()
				from.c.ReturnBuffer()
				data = data[used:]
				reads++
			}
			runtime.GC() // the garbage of the setup would start a collection while allocations are counted
			for range 5 {
				read()
			}
			fewest := alloctest.Count(3, read)
			if fewest != 0 && !testsize.Race {
				t.Errorf("%d bytes, stripped %t: %v allocations for each read", size, strip, fewest)
			}
			if delivered := r.info().Deliveries; writes > reads || delivered < uint64(reads) {
				t.Errorf("%d bytes, stripped %t: %d writes and %d messages for %d reads", size, strip, writes, delivered, reads)
			}
		}
	}
}

func TestPooledBuffersAreCharged(t *testing.T) {
	g := newRig(t, nil)
	r, s := g.peer(nil).receiver("q", 0), g.peer(nil).sender("q")
	g.busy = true
	x, message := s.start(&amqp.OutDelivery{}), plain(large+large)
	x.more(message[:10000])
	g.run()
	if kept := s.p.c.account.Used.Load(); kept != pooledPartialSize {
		t.Errorf("the sender of half a message is charged %d bytes, want %d", kept, pooledPartialSize)
	}
	x.last(message[10000:])
	g.run()
	if sender, receiver := s.p.c.account.Used.Load(), r.p.c.account.Used.Load(); sender != 0 || receiver != 32<<10+queuedOverhead {
		t.Errorf("for a waiting message the sender is charged %d bytes, and the receiver %d", sender, receiver)
	}
}
