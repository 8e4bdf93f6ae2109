package broker_test

import (
	"bytes"
	"context"
	"encoding/binary"
	"fmt"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"time"

	goamqp "github.com/Azure/go-amqp"
)

// bulkQueue is the checker's second queue, which has no limit and no permanent consumer. It holds backlogs and large messages.
const bulkQueue = "q.bulk"

// A bulkLedger records the messages of bulkQueue that were accepted and not received yet.
type bulkLedger struct {
	last      atomic.Uint64
	lastError atomic.Pointer[error] // of any client

	mu   sync.Mutex
	open map[uint64]bool // false = it was received
}

func (l *bulkLedger) note(id uint64, open bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.open == nil {
		l.open = map[uint64]bool{}
	}
	if _, known := l.open[id]; !known || !open { // it can be received before its sender learns the outcome
		l.open[id] = open
	}
}

func (l *bulkLedger) missing() (n int) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, open := range l.open {
		if open {
			n++
		}
	}
	return n
}

// bulkBody returns a body that can be verified from its first 16 bytes, which are its id and size.
func bulkBody(id uint64, size int) []byte {
	var seed [32]byte
	binary.BigEndian.PutUint64(seed[:], id)
	binary.BigEndian.PutUint64(seed[8:], uint64(size))
	b := make([]byte, size)
	rand.NewChaCha8(seed).Read(b[copy(b, seed[:16]):])
	return b
}

// bulkTimeout is how long a client waits for a stalled router before it tries another.
const bulkTimeout = 30 * time.Second

// withSessions calls use with sessions to random routers, until ctx ends or use returns nil. An empty container is a random one.
func (s *checkerSite) withSessions(ctx context.Context, container string, use func(*goamqp.Session) error) {
	for ; ctx.Err() == nil; time.Sleep(200 * time.Millisecond) {
		err := withTimeout(ctx, func(setup context.Context) error {
			options := &goamqp.ConnOptions{ContainerID: container, WriteTimeout: bulkTimeout}
			c, err := goamqp.Dial(setup, "amqp://"+s.all[rand.IntN(len(s.all))].address(), options)
			if err != nil {
				return err
			}
			defer c.Close()
			session, err := c.NewSession(setup, nil)
			if err != nil {
				return err
			}
			return use(session)
		})
		if err == nil {
			return
		}
		if ctx.Err() == nil && err != errConsumerLeaves {
			s.bulk.lastError.Store(&err)
		}
	}
}

func withTimeout(ctx context.Context, do func(context.Context) error) error {
	ctx, cancel := context.WithTimeout(ctx, bulkTimeout)
	defer cancel()
	return do(ctx)
}

// sendBulk sends messages of the sizes that next returns, each until it is accepted. It returns when next returns 0 or ctx ends.
func (s *checkerSite) sendBulk(ctx context.Context, next func() int) {
	size := next()
	s.withSessions(ctx, "", func(session *goamqp.Session) error {
		var sender *goamqp.Sender
		err := withTimeout(ctx, func(ctx context.Context) (err error) {
			sender, err = session.NewSender(ctx, bulkQueue, nil)
			return err
		})
		for err == nil && size > 0 {
			id := s.bulk.last.Add(1)
			if err = sendAccepted(ctx, sender, goamqp.NewMessage(bulkBody(id, size))); err == nil {
				s.bulk.note(id, true)
				size = next()
			}
		}
		return err
	})
}

// sendAccepted sends a message, and returns an error unless it is accepted in time.
func sendAccepted(ctx context.Context, sender *goamqp.Sender, m *goamqp.Message) error {
	return withTimeout(ctx, func(ctx context.Context) error {
		receipt, err := sender.SendWithReceipt(ctx, m, nil)
		if err != nil {
			return err
		}
		outcome, err := receipt.Wait(ctx)
		if _, accepted := outcome.(*goamqp.StateAccepted); err == nil && !accepted {
			return fmt.Errorf("a message of %d bytes to %s has the outcome %v", len(m.GetData()), sender.Address(), outcome)
		}
		return err
	})
}

// sendInBackground runs senders until stop is called.
func (s *checkerSite) sendInBackground(senders int, next func() int) (stop func()) {
	ctx, cancel := context.WithCancel(s.t.Context())
	var sending sync.WaitGroup
	for range senders {
		sending.Go(func() { s.sendBulk(ctx, next) })
	}
	return func() {
		cancel()
		sending.Wait()
	}
}

// startSending sends messages of these sizes in the background. wait requires that all of them are accepted.
func (s *checkerSite) startSending(sizes []int) (wait func()) {
	var taken atomic.Int64
	stop := s.sendInBackground(1, func() int {
		if i := int(taken.Add(1)) - 1; i < len(sizes) {
			return sizes[i]
		}
		return 0
	})
	return func() {
		defer stop()
		s.await(fmt.Sprintf("%d messages to be accepted by %s", len(sizes), bulkQueue), func() bool { return int(taken.Load()) > len(sizes) })
	}
}

// drain consumes bulkQueue, and requires that every accepted message arrives intact.
func (s *checkerSite) drain() {
	ctx, cancel := context.WithCancel(s.t.Context())
	var receiving sync.WaitGroup
	defer receiving.Wait()
	defer cancel()
	var last atomic.Int64 // when a message last arrived, in Unix milliseconds
	receiving.Go(func() {
		s.withSessions(ctx, "", func(session *goamqp.Session) error {
			receiver, err := session.NewReceiver(ctx, bulkQueue, &goamqp.ReceiverOptions{Credit: 32})
			for err == nil {
				err = withTimeout(ctx, func(ctx context.Context) error {
					m, err := receiver.Receive(ctx, nil)
					if err != nil {
						return err
					}
					s.verifyBulk(m.GetData())
					last.Store(time.Now().UnixMilli())
					return receiver.AcceptMessage(ctx, m)
				})
			}
			return err
		})
	})
	total := s.bulk.missing()
	for left := total; left > 0; left = s.bulk.missing() {
		s.await(fmt.Sprintf("%d accepted messages of %s to arrive", left, bulkQueue), func() bool { return s.bulk.missing() < left })
	}
	s.await("the rest of "+bulkQueue, func() bool { return time.Since(time.UnixMilli(last.Load())) > time.Second }) // sent, but not known to be accepted
	s.logf("all %d accepted messages of %s have arrived", total, bulkQueue)
}

func (s *checkerSite) verifyBulk(body []byte) {
	if len(body) < 16 || !bytes.Equal(body, bulkBody(binary.BigEndian.Uint64(body), len(body))) {
		s.t.Errorf("a message of %d bytes was altered; it starts with %.16x", len(body), body)
		return
	}
	s.bulk.note(binary.BigEndian.Uint64(body), false)
}
