package soak

import (
	"bytes"
	"context"
	"fmt"
	"maps"
	"math/rand/v2"
	"net"
	"os"
	"runtime"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"qdrouter/amqp"
	"qdrouter/internal/testkit/rawpeer"
	"qdrouter/tests/internal/rig"
	"qdrouter/tests/internal/testnet"
)

// Routers are killed and paused in turn while some clients misbehave and others work correctly. The correct clients lose no
// message, and wait no longer than the faults explain. After all clients have left, each router's resource use returns to its
// baseline.
//
// The baseline is measured at rest after a short warm-up, because a router that has never had load lacks the threads, buffer
// records and heap tables that Go keeps afterwards.
func TestCrowdSoak(t *testing.T) {
	length := soakTime(t)
	memory := length > 0 && !rig.Raced() // returning memory takes up to half a minute, too long for "make test-all"
	s := &soak{t: t, edges: strings.Fields("A-B B-C C-A D-A D-B D-C")}
	s.n = testnet.New(t, strings.Join(s.edges, " "), testnet.Options{Processes: true})
	flows := []string{"A>B", "B>C", "C>D", "D>A"}
	spell := func(length, hold, stopped time.Duration) {
		// D is never killed, but is paused for longer than an idle timeout.
		faults := []fault{{router: "D", stopped: 4 * stopped}}
		for _, id := range []string{"A", "B", "C"} {
			faults = append(faults, fault{router: id}, fault{router: id, stopped: stopped})
		}
		s.crowd = newCrowd(t, s.n, hold)
		s.startFlows(flows...)
		leave := s.crowd.runContinuously()
		defer leave()
		s.injectFaults(length, faults)
		leave()
		s.end()
	}

	if memory {
		spell(length/10, time.Second, time.Second)
	}
	s.startFlows(flows...)
	newCrowd(t, s.n, 300*time.Millisecond).runOnce() // also warms up the routers that were killed last
	s.end()
	before := s.waitStableUsage(memory)
	if length > 0 {
		s.calm = 10 * time.Second
		spell(length, 5*time.Second, 5*time.Second)
	} else {
		spell(0, 300*time.Millisecond, time.Second)
	}
	s.crowd.report()

	after := s.waitStableUsage(memory)
	var memoryBefore, memoryAfter int64
	for _, id := range s.n.IDs {
		was, now := before[id], after[id]
		t.Logf("router %s held %+v, holds %+v", id, was, now)
		if now.links > was.links || 10*now.files > 11*was.files || 10*now.goroutines > 11*was.goroutines {
			t.Errorf("router %s has more links than before, or over a tenth more files or goroutines", id)
		}
		memoryBefore += was.memory
		memoryAfter += was.memory + now.own - was.own // file-backed pages vary by megabytes, so count only the others
	}
	// In either measurement, Go may leave up to 2 MB of free pages resident in any process.
	if 10*memoryAfter > 11*memoryBefore {
		t.Errorf("the routers use %d bytes in total, want at most a tenth more than the earlier %d", memoryAfter, memoryBefore)
	}
	s.n.WaitHealthy("A")
}

// waitStableUsage waits until the routers' resource use has not fallen for a second, and returns each router's minimum. It takes
// the minimum because the querying connection may still be counted in any one sample.
func (s *soak) waitStableUsage(memory bool) map[string]resourceUsage {
	s.t.Helper()
	least := map[string]resourceUsage{}
	for _, id := range s.n.IDs {
		least[id] = usageOf(s.n, id)
	}
	last := time.Now()
	rig.Eventually(s.t, 4*testnet.Patience, func() bool {
		for _, id := range s.n.IDs {
			now, was := usageOf(s.n, id), least[id]
			if now.links < was.links || now.files < was.files || now.goroutines < was.goroutines {
				last = time.Now()
			}
			least[id] = resourceUsage{links: min(now.links, was.links), files: min(now.files, was.files), goroutines: min(now.goroutines, was.goroutines)}
		}
		return time.Since(last) > time.Second
	}, func() string { return fmt.Sprintf("the routers' resource use is still falling: %+v", least) })
	if memory {
		time.Sleep(testnet.AtRest)
		for id, h := range least {
			proc := s.n.Nodes[id].Proc
			h.memory, h.own = proc.Resident(s.t), proc.RSS(s.t)
			least[id] = h
		}
	}
	return least
}

// A misbehaviour describes how a pair of clients, a sender and a receiver, stresses the routers between them.
type misbehaviour struct {
	name     string
	links    int  // links in each client's session; their frames are interleaved
	messages int  // messages per link, as credit allows
	bodySize int  // bytes in a message's body
	stalls   bool // the receiver stops reading its socket for a while
	late     bool // the receiver settles late, in random order
	leaves   bool // the receiver disconnects instead of settling
	halfway  bool // the sender disconnects in the middle of its last messages
}

var misbehaviours = []misbehaviour{
	{name: "stalls", links: 1, messages: 200, bodySize: 50_000, stalls: true},
	{name: "stalls and disconnects", links: 1, messages: 200, bodySize: 50_000, stalls: true, leaves: true},
	{name: "disconnects without settling", links: 20, messages: 10, bodySize: 100, late: true, leaves: true},
	{name: "disconnects within messages", links: 5, messages: 2, bodySize: 200_000, halfway: true},
	{name: "settles late", links: 2, messages: 200, bodySize: 100, late: true},
	{name: "settles large messages late", links: 1, messages: 5, bodySize: 300_000, late: true},
	{name: "interleaves frames", links: 4, messages: 50, bodySize: 40_000},
	{name: "sends 20 MB", links: 1, messages: 1, bodySize: 20_000_000},
}

// A crowd runs clients with every misbehaviour at once. A router's death may end their connections. Otherwise every message must
// get an outcome, and every message that arrives must be intact.
type crowd struct {
	t      *testing.T
	n      *testnet.Network
	hold   time.Duration // the longest time that clients stall
	serial atomic.Int64  // makes each round's addresses unique
	faults atomic.Int64  // odd from the start of a fault until the network has recovered
	deaths atomic.Int64  // like faults, but only for faults that kill a router

	mu     sync.Mutex
	rounds map[string]int // number of rounds by misbehaviour and result
}

func newCrowd(t *testing.T, n *testnet.Network, hold time.Duration) *crowd {
	return &crowd{t: t, n: n, hold: hold, rounds: map[string]int{}}
}

// runOnce runs each misbehaviour once from each router to the next.
func (c *crowd) runOnce() {
	var all sync.WaitGroup
	for _, h := range misbehaviours {
		all.Go(func() {
			for i, from := range c.n.IDs {
				c.round(c.t.Context(), h, from, c.n.IDs[(i+1)%len(c.n.IDs)])
			}
		})
	}
	all.Wait()
}

// runContinuously runs all misbehaviours between any two routers until leave is called.
func (c *crowd) runContinuously() (leave func()) {
	ctx, cancel := context.WithCancel(c.t.Context())
	var all sync.WaitGroup
	for _, h := range misbehaviours {
		all.Go(func() {
			for ctx.Err() == nil {
				c.round(ctx, h, c.n.IDs[rand.IntN(len(c.n.IDs))], c.n.IDs[rand.IntN(len(c.n.IDs))])
			}
		})
	}
	return func() { cancel(); all.Wait() }
}

// beginFault tells the crowd that a fault starts. The caller calls over when the network has recovered.
func (c *crowd) beginFault(f fault) (over func()) {
	change := func() {
		c.faults.Add(1)
		if f.kills() {
			c.deaths.Add(1)
		}
	}
	change()
	return change
}

// report logs the results of the rounds, and fails the test if a misbehaviour had no successful round.
func (c *crowd) report() {
	for _, name := range slices.Sorted(maps.Keys(c.rounds)) {
		c.t.Logf("%4d rounds: %s", c.rounds[name], name)
	}
	for _, h := range misbehaviours {
		if c.rounds[h.name+": done"] == 0 {
			c.t.Errorf("no client that %s completed a round", h.name)
		}
	}
}

// A roundTB is the testing.TB of the two clients of one round. A fatal error ends only the round.
type roundTB struct {
	testing.TB
	crowd *crowd
	left  []func() // cleanup functions

	mu    sync.Mutex
	end   string // why the round was aborted, if it was
	over  bool   // the round is finished, so later errors are expected
	conns []net.Conn
}

// Fatalf implements testing.TB.
func (g *roundTB) Fatalf(format string, args ...any) {
	g.stop(fmt.Sprintf(format, args...))
	runtime.Goexit()
}

// stop closes the connections of the round, unless it has ended.
func (g *roundTB) stop(why string) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.end != "" || g.over {
		return
	}
	g.end = why
	for _, nc := range g.conns {
		nc.Close() // otherwise the other client would wait forever
	}
}

// Cleanup implements testing.TB. f runs at the end of the round.
func (g *roundTB) Cleanup(f func()) { g.left = append(g.left, f) }

// round runs one misbehaviour with two new clients, and checks the result.
func (c *crowd) round(ctx context.Context, h misbehaviour, from, to string) {
	g := &roundTB{TB: c.t, crowd: c}
	faults, deaths := c.faults.Load(), c.deaths.Load()
	start := time.Now()
	var outcomes map[string]int
	var wrong string
	var playing sync.WaitGroup
	playing.Go(func() { outcomes, wrong = g.run(ctx, h, from, to) }) // Fatalf ends the goroutine
	playing.Wait()
	for _, f := range slices.Backward(g.left) {
		f()
	}
	calm := faults%2 == 0 && faults == c.faults.Load()
	alive := deaths%2 == 0 && deaths == c.deaths.Load()
	how := "done"
	bad := func(format string, args ...any) {
		how = "went wrong"
		c.t.Errorf("a client that %s, %s to %s, after %v: "+format,
			append([]any{h.name, from, to, time.Since(start).Round(time.Millisecond)}, args...)...)
	}
	switch {
	case wrong != "":
		bad("%s", wrong)
	case strings.Contains(g.end, os.ErrDeadlineExceeded.Error()): // a router must always reply
		bad("%.400s", g.end)
	case g.end != "" && alive && ctx.Err() == nil:
		bad("while no router died: %.400s", g.end)
	case g.end != "":
		how = "cut off"
		time.Sleep(20 * time.Millisecond) // the router may be down
	case calm && !h.leaves && outcomes["accepted"] != sum(outcomes):
		bad("while no router had a fault, the outcomes were %v", outcomes)
	}
	c.mu.Lock()
	c.rounds[h.name+": "+how]++
	c.mu.Unlock()
}

func sum(counts map[string]int) (n int) {
	for _, k := range counts {
		n += k
	}
	return n
}

// dial connects to a router and begins a session. The connection is never idle.
func (g *roundTB) dial(id string) *rawpeer.Peer {
	nc, err := net.Dial("tcp", strings.TrimPrefix(g.crowd.n.URL(id), "amqp://"))
	if err != nil {
		g.Fatalf("%v", err)
	}
	g.mu.Lock()
	g.conns = append(g.conns, nc)
	g.mu.Unlock()
	p := rawpeer.New(g, nc)
	p.Timeout, p.AllowUnsettled = testnet.Patience, true
	p.Open()
	p.Begin(0)
	gone := make(chan struct{})
	g.Cleanup(func() { close(gone) })
	go func() {
		for {
			select {
			case <-gone:
				return
			case <-time.After(2 * time.Second):
				_, _ = nc.Write([]byte{0, 0, 0, 8, 2, 0, 0, 0})
			}
		}
	}()
	return p
}

// run performs one round. It returns the outcomes that the sender got, and a description of any fault in the received messages.
func (g *roundTB) run(ctx context.Context, h misbehaviour, from, to string) (outcomes map[string]int, wrong string) {
	c, p := g.dial(to), g.dial(from)
	in, out := make([]*rawpeer.Link, h.links), make([]*rawpeer.Link, h.links)
	for i := range in {
		address := fmt.Sprint("crowd/", g.crowd.serial.Add(1))
		in[i] = c.AttachReceiver(0, &amqp.Attach{Source: &amqp.Source{Address: amqp.Some(address)}}, 1000)
		out[i] = p.Sender(address)
	}
	begun, finished := make(chan struct{}), make(chan struct{})
	begin := sync.OnceFunc(func() { close(begun) })
	go func() {
		defer close(finished)
		if err := g.receive(h, c, in, begun); err != nil {
			wrong = err.Error()
		}
	}()
	defer func() {
		g.mu.Lock()
		g.over = true
		g.mu.Unlock()
		begin()
		c.Conn.Close()
		<-finished
	}()
	defer context.AfterFunc(ctx, func() { p.Conn.Close() })()

	room := h.messages
	for _, l := range out {
		credit := 0
		for f := (*amqp.Flow)(nil); credit == 0; {
			f, credit = l.LatestFlow(f)
		}
		room = min(room, credit)
	}
	begin()
	session := p.Sessions[0]
	written := session.NextOutgoing
	pour := func(frame []byte) {
		for int32(session.WindowEnd-written) <= 0 {
			f, err := p.Read(time.Now().Add(p.Timeout))
			if err != nil {
				p.T.Fatalf("waiting for a larger window: %v", err)
			}
			p.Hold(f)
		}
		written++
		p.Write(frame)
	}
	var ids []uint32
	for k := range room {
		// First frames are sent in the order of their delivery ids, and the remaining frames in random order.
		rest := make([][][]byte, h.links)
		for i, l := range out {
			body := bytes.Repeat([]byte{byte(i + 1)}, h.bodySize)
			frames, id := l.EncodeParts(rawpeer.Split((&amqp.Message{Body: body, BodyKind: amqp.BodyData}).Append(nil), 16_000), nil)
			ids = append(ids, id)
			pour(frames[0])
			rest[i] = frames[1:]
		}
		if h.halfway && k == room-1 {
			return nil, ""
		}
		for len(rest) > 0 {
			i := rand.IntN(len(rest))
			if len(rest[i]) == 0 {
				rest = slices.Delete(rest, i, i+1)
				continue
			}
			pour(rest[i][0])
			rest[i] = rest[i][1:]
		}
	}
	outcomes = map[string]int{}
	for _, state := range p.Outcomes(ids...) {
		outcomes[state]++
	}
	return outcomes, ""
}

// receive runs the receiver until its connection ends, and returns an error for a damaged message.
func (g *roundTB) receive(h misbehaviour, p *rawpeer.Peer, in []*rawpeer.Link, begun <-chan struct{}) error {
	links := map[uint32]int{}
	for i, l := range in {
		links[l.Attach.Handle] = i
	}
	var (
		bodies = make([][]byte, len(in)) // the incomplete message of each link
		ids    = make([]uint32, len(in))
		kept   []uint32  // deliveries still to be settled
		until  time.Time // when the late actions are due; zero until the sender starts
	)
	for {
		deadline := time.Now().Add(20 * time.Millisecond)
		select {
		case <-begun:
			if until.IsZero() {
				hold := g.crowd.hold/2 + rand.N(g.crowd.hold/2)
				until = time.Now().Add(hold)
				if h.stalls {
					time.Sleep(hold)
				}
			}
			deadline = time.Now().Add(p.Timeout)
			if h.late {
				deadline = until
			}
		default:
		}
		if !until.IsZero() && time.Now().After(until) {
			if h.leaves {
				p.Conn.Close()
				return nil
			}
			rand.Shuffle(len(kept), func(i, j int) { kept[i], kept[j] = kept[j], kept[i] })
			for _, id := range kept {
				in[0].Dispose(id, id, true, amqp.StateAccepted)
			}
			kept, h.late = nil, false
			deadline = time.Now().Add(p.Timeout)
		}
		f, err := p.Read(deadline)
		if rawpeer.IsTimeout(err) {
			continue
		}
		if err != nil {
			g.stop(fmt.Sprintf("the receiver's connection ended: %v", err))
			return nil
		}
		switch b := f.Body.(type) {
		case *amqp.Close:
			g.stop(fmt.Sprintf("the receiver's connection was closed: %v", b.Error))
			return nil
		case *amqp.Detach:
			g.stop(fmt.Sprintf("the receiver's link was detached: %v", b.Error))
			return nil
		case *amqp.Transfer:
			i := links[b.Handle]
			if b.DeliveryID.Set {
				ids[i] = b.DeliveryID.V
			}
			bodies[i] = append(bodies[i], f.Payload...)
			if b.Aborted {
				bodies[i] = nil
			}
			if b.More || b.Aborted {
				continue
			}
			m, err := amqp.DecodeMessage(bodies[i])
			if err != nil {
				return fmt.Errorf("%d bytes are not a message: %w", len(bodies[i]), err)
			}
			bodies[i] = nil
			if body, _ := m.Body.([]byte); len(body) != h.bodySize || bytes.Count(body, []byte{byte(i + 1)}) != len(body) {
				return fmt.Errorf("a message arrived with %d bytes, want %d, all %d", len(body), h.bodySize, i+1)
			}
			if h.late {
				kept = append(kept, ids[i])
			} else {
				in[i].Dispose(ids[i], ids[i], true, amqp.StateAccepted)
			}
		}
	}
}
