package tests

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"os"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/Azure/go-amqp"

	"qdrouter/tests/internal/rig"
)

// The soak's requirements and load.
const (
	rerouted  = 3 * time.Second  // the longest gap in traffic if another path exists
	restarted = 12 * time.Second // the longest gap after a restart or a restored connection, if no other path exists
	pace      = 5 * time.Millisecond
	resend    = 50 * time.Millisecond // delay before a returned message is resent
	window    = 50                    // deliveries in flight per flow
	largeEach = 100                   // one message in this many is large enough to be streamed
)

// soakTime returns how long to inject faults, from QDROUTER_SOAK (for example 2m). 0 means the minimum number of faults.
func soakTime(t *testing.T) time.Duration {
	text := os.Getenv("QDROUTER_SOAK")
	if text == "" {
		return 0
	}
	d, err := time.ParseDuration(text)
	if err != nil {
		t.Fatalf("QDROUTER_SOAK: %v", err)
	}
	return d
}

// Routers are killed and restarted, and connections are cut, one at a time under steady traffic. Every message arrives, the
// outcomes add up, only in-doubt messages arrive twice, and traffic resumes in time.
func TestNetworkSoak(t *testing.T) {
	networks := []struct {
		name, topology string
		flows          []string
	}{
		{"chain", "A-B B-C", []string{"A>C", "C>A", "B>C"}},
		{"ring of five", "A-B B-C C-D D-E E-A", []string{"A>C", "D>B", "E>A"}},
	}
	each := min(soakTime(t), time.Minute) / time.Duration(len(networks))
	for _, tt := range networks {
		t.Run(tt.name, func(t *testing.T) {
			s := &soak{t: t, n: newNetwork(t, tt.topology, netOptions{processes: true}), edges: strings.Fields(tt.topology)}
			s.startFlows(tt.flows...)
			s.injectFaults(each, s.faults())
			s.end()
			s.n.waitHealthy("A")
		})
	}
}

type soak struct {
	t     *testing.T
	n     *network
	edges []string
	flows []*flow
	end   func()        // waits for the sent messages to arrive, and checks them
	crowd *crowd        // misbehaving clients, or nil
	calm  time.Duration // pause between two faults
}

// startFlows starts a flow of messages for each "A>B", from router A to router B.
func (s *soak) startFlows(flows ...string) {
	ctx, cancel := context.WithCancel(s.t.Context())
	producing, stop := context.WithCancel(ctx)
	var receivers, senders sync.WaitGroup
	s.flows = nil
	for i, text := range flows {
		from, to, _ := strings.Cut(text, ">")
		f := newFlow(s.n, from, to, fmt.Sprintf("soak/%d", i))
		s.flows = append(s.flows, f)
		receivers.Go(func() { f.receive(ctx) })
		senders.Go(func() { f.send(ctx, producing) })
	}
	s.end = sync.OnceFunc(func() {
		stop()
		finished := make(chan struct{})
		go func() { senders.Wait(); close(finished) }()
		select {
		case <-finished:
		case <-time.After(patience):
			s.t.Error("senders still wait for outcomes or for credit")
		}
		if !s.t.Failed() {
			// An accepted message has already been received.
			for _, f := range s.flows {
				f.check(s.t)
			}
		}
		cancel()
		receivers.Wait()
		<-finished
	})
	s.t.Cleanup(s.end)
	s.waitFlowing("at the start", s.flows, time.Now(), patience)
}

// injectFaults injects faults one after another for length, and at least two.
func (s *soak) injectFaults(length time.Duration, faults []fault) {
	seed := uint64(time.Now().UnixNano())
	s.t.Logf("seed %d", seed)
	rnd := rand.New(rand.NewPCG(seed, 0))
	rnd.Shuffle(len(faults), func(i, j int) { faults[i], faults[j] = faults[j], faults[i] })
	// However short the time, inject one kill and one other fault.
	for i, kill := range []bool{true, false} {
		j := i + slices.IndexFunc(faults[i:], func(f fault) bool { return f.kills() == kill })
		faults[i], faults[j] = faults[j], faults[i]
	}
	end := time.Now().Add(length)
	for i := 0; i < 2 || time.Now().Before(end); i++ {
		s.injectFault(faults[i%len(faults)])
		if s.t.Failed() {
			break
		}
		s.pause(s.calm)
	}
}

// A fault is a killed or paused router, or a connection that is cut once or severed until it is restored.
type fault struct {
	router, edge string
	stopped      time.Duration
	once         bool
}

// kills reports whether the fault kills a router, which loses its state.
func (f fault) kills() bool { return f.router != "" && f.stopped == 0 }

func (f fault) String() string {
	switch {
	case f.stopped > 0:
		return fmt.Sprintf("stopping %s for %v", f.router, f.stopped)
	case f.router != "":
		return "killing " + f.router
	case f.once:
		return "cutting " + f.edge
	}
	return "severing " + f.edge
}

func (s *soak) faults() []fault {
	var list []fault
	for _, id := range s.n.ids {
		list = append(list, fault{router: id})
	}
	for i, e := range s.edges {
		list = append(list, fault{edge: e, once: i%2 == 0})
		list = append(list, fault{edge: e, once: i%2 == 1})
	}
	return list
}

// down is how long a killed router or a severed connection stays down: long enough to observe rerouting.
const down = rerouted + 500*time.Millisecond

// injectFault injects one fault and checks its effects.
func (s *soak) injectFault(f fault) {
	if s.crowd != nil {
		defer s.crowd.beginFault(f)()
	}
	var through, broken []*flow
	for _, flow := range s.flows {
		if s.connected(flow.from, flow.to, f) {
			through = append(through, flow)
		} else {
			broken = append(broken, flow)
		}
	}
	start := time.Now()
	repaired := start
	switch {
	case f.stopped > 0:
		s.n.nodes[f.router].proc.Pause(s.t)
		s.pause(f.stopped)
		repaired = time.Now()
		s.n.nodes[f.router].proc.Resume(s.t)
	case f.router != "":
		s.n.stop(f.router)
		start = time.Now()
		s.pause(down)
		repaired = time.Now()
		s.n.start(f.router)
	case f.once:
		s.n.relays[f.edge].cut()
	default:
		s.n.relays[f.edge].sever()
		start = time.Now()
		s.pause(down)
		repaired = time.Now()
		s.n.relays[f.edge].restore()
	}
	s.waitFlowing(fmt.Sprintf("after %v", f), broken, repaired, restarted)
	if f.stopped == 0 { // the return to the old paths counts as part of the fault
		s.pause(time.Until(repaired.Add(down)))
	}
	s.waitHealed()
	end := time.Now()
	for _, flow := range through {
		if gap := flow.longestGap(start, end); gap > rerouted {
			s.t.Errorf("after %v no message from %s arrived at %s for %v, although a path existed", f, flow.from, flow.to, gap)
		} else {
			s.t.Logf("%v: %s to %s was silent for %v", f, flow.from, flow.to, gap.Round(time.Millisecond))
		}
	}
}

// waitHealed waits until every router knows every connection. Otherwise the next fault would disconnect more than intended.
func (s *soak) waitHealed() {
	s.t.Helper()
	want := map[string][]string{}
	for _, e := range s.edges {
		a, b, _ := strings.Cut(e, "-")
		want[a], want[b] = append(want[a], b), append(want[b], a)
	}
	for _, id := range s.n.ids {
		slices.Sort(want[id])
	}
	for _, id := range s.n.ids {
		var got map[string][]string
		rig.Eventually(s.t, patience, func() bool {
			got = map[string][]string{}
			for _, row := range s.n.query(id, "router.node", "id", "linkState") {
				list, _ := row["linkState"].([]any)
				peers := []string{}
				for _, p := range list {
					peers = append(peers, fmt.Sprint(p))
				}
				slices.Sort(peers)
				got[fmt.Sprint(row["id"])] = peers
			}
			return maps.EqualFunc(got, want, slices.Equal[[]string])
		}, func() string { return fmt.Sprintf("router %s has the link states %v, want %v", id, got, want) })
	}
}

// pause lets traffic flow.
func (s *soak) pause(d time.Duration) {
	select {
	case <-time.After(d):
	case <-s.t.Context().Done():
	}
}

// waitFlowing waits until each flow delivers a message that was sent after start.
func (s *soak) waitFlowing(when string, flows []*flow, start time.Time, limit time.Duration) {
	for _, f := range flows {
		for f.firstAfter(start).IsZero() && time.Since(start) < limit {
			s.pause(20 * time.Millisecond)
		}
		first := f.firstAfter(start)
		if first.IsZero() {
			s.t.Errorf("%s, no message from %s arrived at %s within %v", when, f.from, f.to, limit)
			continue
		}
		s.t.Logf("%s, %s to %s flows within %v", when, f.from, f.to, first.Sub(start).Round(time.Millisecond))
	}
}

// connected reports whether a path exists during the fault.
func (s *soak) connected(from, to string, f fault) bool {
	if from == f.router || to == f.router {
		return false
	}
	reached := map[string]bool{from: true}
	for range s.edges {
		for _, e := range s.edges {
			a, b, _ := strings.Cut(e, "-")
			if e != f.edge && a != f.router && b != f.router && (reached[a] || reached[b]) {
				reached[a], reached[b] = true, true
			}
		}
	}
	return reached[to]
}

// A flow is an at-least-once sender on one router and a receiver on another.
type flow struct {
	n                 *network
	from, to, address string
	small             bool // send no large messages
	first             int  // number of the first message

	mu       sync.Mutex
	sent     []time.Time       // by message: when it was first passed to the library
	tries    []map[string]int  // by message: its deliveries' outcomes, or "lost" if the connection failed
	received map[int]int       // by message: number of arrivals
	arrivals []arrival         // in order
	inFlight map[int]time.Time // deliveries without an outcome
	errors   map[string]int    // the errors that caused reconnects
	total    map[string]int    // outcomes
}

type arrival struct {
	at    time.Time
	id    int
	again bool // its delivery-count marks it as a possible duplicate
}

func newFlow(n *network, from, to, address string) *flow {
	return &flow{n: n, from: from, to: to, address: address,
		received: map[int]int{}, inFlight: map[int]time.Time{}, errors: map[string]int{}, total: map[string]int{}}
}

// startSender runs the sender until stop is called. stop waits for the outcomes of all sent messages.
func (f *flow) startSender(t *testing.T) (stop func()) {
	ctx, cancel := context.WithCancel(t.Context())
	producing, enough := context.WithCancel(ctx)
	var sending sync.WaitGroup
	sending.Go(func() { f.send(ctx, producing) })
	t.Cleanup(func() {
		cancel()
		sending.Wait()
	})
	return func() {
		enough()
		sending.Wait()
	}
}

// startReceiver runs the receiver until stop is called.
func (f *flow) startReceiver(t *testing.T) (stop func()) {
	ctx, cancel := context.WithCancel(t.Context())
	var receiving sync.WaitGroup
	receiving.Go(func() { f.receive(ctx) })
	stop = func() {
		cancel()
		receiving.Wait()
	}
	t.Cleanup(stop)
	return stop
}

// arrived returns the number of messages that have arrived.
func (f *flow) arrived() int {
	f.mu.Lock()
	defer f.mu.Unlock()
	return len(f.arrivals)
}

// waitComplete waits until every accepted message has arrived, and returns the number of duplicated messages. The sender must have
// stopped.
func (f *flow) waitComplete(t *testing.T) (twice int) {
	t.Helper()
	missing := 0
	rig.Eventually(t, patience, func() bool {
		f.mu.Lock()
		defer f.mu.Unlock()
		missing, twice = 0, 0
		for i := range f.sent {
			if f.received[i] == 0 {
				missing++
			} else if f.received[i] > 1 {
				twice++
			}
		}
		return missing == 0
	}, func() string { return fmt.Sprintf("%d accepted messages of %d have not arrived", missing, len(f.sent)) })
	return twice
}

// unexplainedDuplicates returns the messages that arrived as first deliveries more often than the sender can explain: once, plus
// once for each time that it was left in doubt.
func (f *flow) unexplainedDuplicates() (ids []int) {
	f.mu.Lock()
	defer f.mu.Unlock()
	fresh := make([]int, len(f.sent))
	for _, a := range f.arrivals {
		if !a.again {
			fresh[a.id]++
		}
	}
	for id, n := range fresh {
		if n > 1+f.tries[id]["modified"]+f.tries[id]["lost"] {
			ids = append(ids, id)
		}
	}
	return ids
}

// dialWithRetry connects to a router, retrying until it succeeds.
func dialWithRetry(ctx context.Context, n *network, id string) (*amqp.Conn, *amqp.Session) {
	for ctx.Err() == nil {
		if url := n.url(id); url != "" {
			limit, cancel := context.WithTimeout(ctx, 5*time.Second)
			conn, err := amqp.Dial(limit, url, &amqp.ConnOptions{ContainerID: "soak"})
			if err == nil {
				var session *amqp.Session
				if session, err = conn.NewSession(limit, nil); err == nil {
					cancel()
					return conn, session
				}
				conn.Close()
			}
			cancel()
		}
		select {
		case <-ctx.Done():
		case <-time.After(50 * time.Millisecond):
		}
	}
	return nil, nil
}

func (f *flow) receive(ctx context.Context) {
	for ctx.Err() == nil {
		conn, session := dialWithRetry(ctx, f.n, f.to)
		if conn == nil {
			return
		}
		f.note(f.receiveOn(ctx, session))
		conn.Close()
	}
}

func (f *flow) receiveOn(ctx context.Context, session *amqp.Session) error {
	receiver, err := session.NewReceiver(ctx, f.address, &amqp.ReceiverOptions{Credit: 2 * window})
	if err != nil {
		return err
	}
	for {
		m, err := receiver.Receive(ctx, nil)
		if err != nil {
			return err
		}
		id := int(rig.Number(m.ApplicationProperties["id"]))
		f.mu.Lock()
		f.received[id]++
		f.arrivals = append(f.arrivals, arrival{time.Now(), id, m.Header != nil && m.Header.DeliveryCount > 0})
		f.mu.Unlock()
		if err := receiver.AcceptMessage(ctx, m); err != nil {
			return err
		}
	}
}

func (f *flow) note(err error) {
	if err == nil || errors.Is(err, context.Canceled) {
		return
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	f.errors[err.Error()]++
}

// send creates messages until the context producing ends, and resends each until it is accepted.
func (f *flow) send(ctx, producing context.Context) {
	ids := make(chan int, window)        // to be sent
	slots := make(chan struct{}, window) // each message in flight holds one slot
	again := make(chan int, window)
	go func() {
		defer close(ids)
		tick := time.NewTicker(pace)
		defer tick.Stop()
		for id := 0; ; id++ {
			select {
			case <-producing.Done():
				return
			case <-tick.C:
			}
			select {
			case slots <- struct{}{}:
				ids <- id
			case <-producing.Done():
				return
			}
		}
	}()
	news := (<-chan int)(ids)
	done := func() bool { return news == nil && len(slots) == 0 }
	for ctx.Err() == nil && !done() {
		conn, session := dialWithRetry(ctx, f.n, f.from)
		if conn == nil {
			return
		}
		sender, err := session.NewSender(ctx, f.address, nil)
		for err == nil && !done() {
			select {
			case <-ctx.Done():
				err = ctx.Err()
			case <-conn.Done():
				err = conn.Err()
			case id := <-again:
				err = f.sendOne(ctx, sender, id, slots, again)
			case id, ok := <-news:
				if !ok {
					news = nil
					continue
				}
				err = f.sendOne(ctx, sender, id, slots, again)
			case <-time.After(pace): // check whether all messages are done
			}
		}
		f.note(err)
		conn.Close()
	}
}

// sendOne sends a message once, and queues it for resending if its outcome requires that.
func (f *flow) sendOne(ctx context.Context, sender *amqp.Sender, id int, slots chan struct{}, again chan int) error {
	f.mu.Lock()
	for len(f.sent) <= id {
		f.sent = append(f.sent, time.Now())
		f.tries = append(f.tries, map[string]int{})
	}
	f.inFlight[id] = time.Now()
	f.mu.Unlock()
	body := "small"
	if id%largeEach == largeEach-1 && !f.small {
		body = strings.Repeat("large", 40_000)
	}
	receipt, err := sender.SendWithReceipt(ctx, &amqp.Message{
		Header: &amqp.MessageHeader{Durable: true}, Value: body, ApplicationProperties: map[string]any{"id": int64(f.first + id)},
		Properties: &amqp.MessageProperties{MessageID: uint64(f.first + id)}}, nil)
	if err != nil {
		f.outcome(id, "lost", slots, again)
		return err
	}
	go func() {
		state, err := receipt.Wait(ctx)
		name := "lost"
		if err == nil {
			name = outcomeName(state)
		}
		f.outcome(id, name, slots, again)
	}()
	return nil
}

func (f *flow) outcome(id int, name string, slots chan struct{}, again chan int) {
	f.mu.Lock()
	f.tries[id][name]++
	f.total[name]++
	delete(f.inFlight, id)
	f.mu.Unlock()
	if name == "accepted" {
		<-slots
		return
	}
	time.AfterFunc(resend, func() { again <- id }) // again has capacity for every slot
}

// firstAfter returns when the first message that was sent after start arrived.
func (f *flow) firstAfter(start time.Time) time.Time {
	f.mu.Lock()
	defer f.mu.Unlock()
	for i := len(f.arrivals) - 1; i >= 0 && f.arrivals[i].at.After(start); i-- {
		// Search backwards for the earliest match. An arrival before start ends the search.
		if i == 0 || !f.arrivals[i-1].at.After(start) {
			for _, a := range f.arrivals[i:] {
				if f.sent[a.id].After(start) {
					return a.at
				}
			}
		}
	}
	return time.Time{}
}

// longestGap returns the longest time without an arrival.
func (f *flow) longestGap(start, end time.Time) time.Duration {
	f.mu.Lock()
	defer f.mu.Unlock()
	longest, last := time.Duration(0), start
	for _, a := range f.arrivals {
		if a.at.After(start) && a.at.Before(end) {
			longest, last = max(longest, a.at.Sub(last)), a.at
		}
	}
	return max(longest, end.Sub(last))
}

// check compares what the sender and the receiver saw.
func (f *flow) check(t *testing.T) {
	f.mu.Lock()
	defer f.mu.Unlock()
	name := fmt.Sprintf("%s to %s", f.from, f.to)
	t.Logf("%s: %d messages; outcomes %v; connections ended with %v", name, len(f.sent), f.total, f.errors)
	for id, tries := range f.tries {
		all := 0
		for _, k := range tries {
			all += k
		}
		inDoubt := tries["lost"] + tries["modified"]
		switch got := f.received[id]; {
		case tries["accepted"] != 1:
			t.Errorf("%s: message %d was accepted %d times: %v", name, id, tries["accepted"], tries)
		case got == 0:
			t.Errorf("%s: message %d was accepted, and did not arrive", name, id)
		case got > 1+inDoubt:
			t.Errorf("%s: message %d arrived %d times, with the outcomes %v", name, id, got, tries)
		case all != 1+inDoubt+tries["released"]:
			t.Errorf("%s: message %d has the outcomes %v", name, id, tries)
		}
	}
	if len(f.inFlight) > 0 {
		t.Errorf("%s: %d deliveries have no outcome", name, len(f.inFlight))
	}
}
