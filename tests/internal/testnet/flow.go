package testnet

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/Azure/go-amqp"

	"qdrouter/tests/internal/rig"
)

// The soak's requirements and load.
const (
	Rerouted  = 3 * time.Second  // the longest gap in traffic if another path exists
	Restarted = 12 * time.Second // the longest gap after a restart or a restored connection, if no other path exists
	pace      = 5 * time.Millisecond
	resend    = 50 * time.Millisecond // delay before a returned message is resent
	window    = 50                    // deliveries in flight per flow
	largeEach = 100                   // one message in this many is large enough to be streamed
)

// A Flow is an at-least-once sender on one router and a receiver on another.
type Flow struct {
	n                 *Network
	From, To, address string
	Small             bool // send no large messages
	First             int  // number of the first message

	Mu       sync.Mutex
	Sent     []time.Time       // by message: when it was first passed to the library
	Tries    []map[string]int  // by message: its deliveries' outcomes, or "lost" if the connection failed
	Received map[int]int       // by message: number of arrivals
	Arrivals []arrival         // in order
	inFlight map[int]time.Time // deliveries without an outcome
	Errors   map[string]int    // the errors that caused reconnects
	Total    map[string]int    // outcomes
}

type arrival struct {
	At    time.Time
	id    int
	again bool // its delivery-count marks it as a possible duplicate
}

// NewFlow returns a flow between two routers. Its sender and receiver are not running yet.
func NewFlow(n *Network, from, to, address string) *Flow {
	return &Flow{n: n, From: from, To: to, address: address,
		Received: map[int]int{}, inFlight: map[int]time.Time{}, Errors: map[string]int{}, Total: map[string]int{}}
}

// StartSender runs the sender until stop is called. stop waits for the outcomes of all sent messages.
func (f *Flow) StartSender(t *testing.T) (stop func()) {
	ctx, cancel := context.WithCancel(t.Context())
	producing, enough := context.WithCancel(ctx)
	var sending sync.WaitGroup
	sending.Go(func() { f.Send(ctx, producing) })
	t.Cleanup(func() {
		cancel()
		sending.Wait()
	})
	return func() {
		enough()
		sending.Wait()
	}
}

// StartReceiver runs the receiver until stop is called.
func (f *Flow) StartReceiver(t *testing.T) (stop func()) {
	ctx, cancel := context.WithCancel(t.Context())
	var receiving sync.WaitGroup
	receiving.Go(func() { f.Receive(ctx) })
	stop = func() {
		cancel()
		receiving.Wait()
	}
	t.Cleanup(stop)
	return stop
}

// Arrived returns the number of messages that have arrived.
func (f *Flow) Arrived() int {
	f.Mu.Lock()
	defer f.Mu.Unlock()
	return len(f.Arrivals)
}

// WaitComplete waits until every accepted message has arrived, and returns the number of duplicated messages. The sender must have
// stopped.
func (f *Flow) WaitComplete(t *testing.T) (twice int) {
	t.Helper()
	missing := 0
	rig.Eventually(t, Patience, func() bool {
		f.Mu.Lock()
		defer f.Mu.Unlock()
		missing, twice = 0, 0
		for i := range f.Sent {
			if f.Received[i] == 0 {
				missing++
			} else if f.Received[i] > 1 {
				twice++
			}
		}
		return missing == 0
	}, func() string { return fmt.Sprintf("%d accepted messages of %d have not arrived", missing, len(f.Sent)) })
	return twice
}

// UnexplainedDuplicates returns the messages that arrived as first deliveries more often than the sender can explain: once, plus
// once for each time that it was left in doubt.
func (f *Flow) UnexplainedDuplicates() (ids []int) {
	f.Mu.Lock()
	defer f.Mu.Unlock()
	fresh := make([]int, len(f.Sent))
	for _, a := range f.Arrivals {
		if !a.again {
			fresh[a.id]++
		}
	}
	for id, n := range fresh {
		if n > 1+f.Tries[id]["modified"]+f.Tries[id]["lost"] {
			ids = append(ids, id)
		}
	}
	return ids
}

// dialWithRetry connects to a router, retrying until it succeeds.
func dialWithRetry(ctx context.Context, n *Network, id string) (*amqp.Conn, *amqp.Session) {
	for ctx.Err() == nil {
		if url := n.URL(id); url != "" {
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

// Receive consumes messages until ctx ends, and reconnects after a failure.
func (f *Flow) Receive(ctx context.Context) {
	for ctx.Err() == nil {
		conn, session := dialWithRetry(ctx, f.n, f.To)
		if conn == nil {
			return
		}
		f.note(f.receiveOn(ctx, session))
		conn.Close()
	}
}

func (f *Flow) receiveOn(ctx context.Context, session *amqp.Session) error {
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
		f.Mu.Lock()
		f.Received[id]++
		f.Arrivals = append(f.Arrivals, arrival{time.Now(), id, m.Header != nil && m.Header.DeliveryCount > 0})
		f.Mu.Unlock()
		if err := receiver.AcceptMessage(ctx, m); err != nil {
			return err
		}
	}
}

func (f *Flow) note(err error) {
	if err == nil || errors.Is(err, context.Canceled) {
		return
	}
	f.Mu.Lock()
	defer f.Mu.Unlock()
	f.Errors[err.Error()]++
}

// Send creates messages until the context producing ends, and resends each until it is accepted.
func (f *Flow) Send(ctx, producing context.Context) {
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
		conn, session := dialWithRetry(ctx, f.n, f.From)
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
func (f *Flow) sendOne(ctx context.Context, sender *amqp.Sender, id int, slots chan struct{}, again chan int) error {
	f.Mu.Lock()
	for len(f.Sent) <= id {
		f.Sent = append(f.Sent, time.Now())
		f.Tries = append(f.Tries, map[string]int{})
	}
	f.inFlight[id] = time.Now()
	f.Mu.Unlock()
	body := "small"
	if id%largeEach == largeEach-1 && !f.Small {
		body = strings.Repeat("large", 40_000)
	}
	receipt, err := sender.SendWithReceipt(ctx, &amqp.Message{
		Header: &amqp.MessageHeader{Durable: true}, Value: body, ApplicationProperties: map[string]any{"id": int64(f.First + id)},
		Properties: &amqp.MessageProperties{MessageID: uint64(f.First + id)}}, nil)
	if err != nil {
		f.outcome(id, "lost", slots, again)
		return err
	}
	go func() {
		state, err := receipt.Wait(ctx)
		name := "lost"
		if err == nil {
			name = meaningOf(state)
		}
		f.outcome(id, name, slots, again)
	}()
	return nil
}

// meaningOf is [OutcomeName], except that it names a rejection that stands for released or modified after that outcome (RT F54a).
func meaningOf(state amqp.DeliveryState) string {
	if r, ok := state.(*amqp.StateRejected); ok && r.Error != nil && (r.Error.Condition == "qd:released" || r.Error.Condition == "qd:modified") {
		return strings.TrimPrefix(string(r.Error.Condition), "qd:")
	}
	return OutcomeName(state)
}

func (f *Flow) outcome(id int, name string, slots chan struct{}, again chan int) {
	f.Mu.Lock()
	f.Tries[id][name]++
	f.Total[name]++
	delete(f.inFlight, id)
	f.Mu.Unlock()
	if name == "accepted" {
		<-slots
		return
	}
	time.AfterFunc(resend, func() { again <- id }) // again has capacity for every slot
}

// FirstAfter returns when the first message that was sent after start arrived.
func (f *Flow) FirstAfter(start time.Time) time.Time {
	f.Mu.Lock()
	defer f.Mu.Unlock()
	for i := len(f.Arrivals) - 1; i >= 0 && f.Arrivals[i].At.After(start); i-- {
		// Search backwards for the earliest match. An arrival before start ends the search.
		if i == 0 || !f.Arrivals[i-1].At.After(start) {
			for _, a := range f.Arrivals[i:] {
				if f.Sent[a.id].After(start) {
					return a.At
				}
			}
		}
	}
	return time.Time{}
}

// LongestGap returns the longest time without an arrival.
func (f *Flow) LongestGap(start, end time.Time) time.Duration {
	f.Mu.Lock()
	defer f.Mu.Unlock()
	longest, last := time.Duration(0), start
	for _, a := range f.Arrivals {
		if a.At.After(start) && a.At.Before(end) {
			longest, last = max(longest, a.At.Sub(last)), a.At
		}
	}
	return max(longest, end.Sub(last))
}

// Check compares what the sender and the receiver saw.
func (f *Flow) Check(t *testing.T) {
	f.Mu.Lock()
	defer f.Mu.Unlock()
	name := fmt.Sprintf("%s to %s", f.From, f.To)
	t.Logf("%s: %d messages; outcomes %v; connections ended with %v", name, len(f.Sent), f.Total, f.Errors)
	for id, tries := range f.Tries {
		all := 0
		for _, k := range tries {
			all += k
		}
		inDoubt := tries["lost"] + tries["modified"]
		switch got := f.Received[id]; {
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
