package broker_test

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/Azure/go-amqp"

	"qdrouter/broker"
	"qdrouter/broker/queue"
)

// start runs a broker with the given queues on a TCP port until the test ends. Its invariants are checked meanwhile and at the end.
func start(t *testing.T, o broker.Options, queues ...queue.Definition) (*broker.Broker, string) {
	t.Helper()
	o.Name = "b1"
	if o.Logf == nil {
		o.Logf = t.Logf
	}
	b, err := broker.New(o)
	if err != nil {
		t.Fatal(err)
	}
	if err := b.Declare(queues...); err != nil {
		t.Fatal(err)
	}
	listener, err := listen(t)
	if err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(context.Background())
	watched := make(chan error)
	go func() { watched <- watchInvariants(ctx, b) }()
	t.Cleanup(func() {
		listener.Close()
		before := b.CheckInvariants()
		cancel()
		if err := errors.Join(<-watched, before, b.Close(), b.CheckInvariants()); err != nil {
			t.Error(err)
		}
	})
	go func() {
		for {
			nc, err := listener.Accept()
			if err != nil {
				return
			}
			go b.Serve(ctx, nc, nil)
		}
	}()
	return b, listener.Addr().String()
}

// watchInvariants checks the broker's invariants until one is broken or ctx ends. It pauses longer after a slow check.
func watchInvariants(ctx context.Context, b *broker.Broker) error {
	for {
		began := time.Now()
		if err := b.CheckInvariants(); err != nil {
			return err
		}
		select {
		case <-ctx.Done():
			return nil
		case <-time.After(min(time.Millisecond+50*time.Since(began), time.Second)):
		}
	}
}

func dial(t *testing.T, addr string) (context.Context, *amqp.Session) {
	t.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), 5*time.Minute) // longer than any wait in a test
	t.Cleanup(cancel)
	nc, err := connectTo(addr)
	if err != nil {
		t.Fatal(err)
	}
	c, err := amqp.NewConn(ctx, nc, nil)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { c.Close() })
	s, err := c.NewSession(ctx, nil)
	if err != nil {
		t.Fatal(err)
	}
	return ctx, s
}

func until(t *testing.T, what string, ok func() bool) {
	t.Helper()
	for end := time.Now().Add(time.Minute); !ok(); time.Sleep(time.Millisecond) {
		if time.Now().After(end) {
			t.Fatalf("timed out waiting for %s", what)
		}
	}
}

// Short and long messages are queued, delivered in order, and removed once accepted, with and without a store.
func TestSendAndReceive(t *testing.T) {
	t.Parallel()
	for name, dir := range map[string]string{"memory": "", "store": t.TempDir()} {
		t.Run(name, func(t *testing.T) {
			b, addr := start(t, broker.Options{Dir: dir}, queue.Definition{Name: "q", Durable: true})
			ctx, s := dial(t, addr)
			snd, err := s.NewSender(ctx, "q", nil)
			if err != nil {
				t.Fatal(err)
			}
			sizes := []int{0, 1, 100, 65_000, 70_000, 5 << 20, 3}
			for _, n := range sizes {
				m := amqp.NewMessage(make([]byte, n))
				m.Header = &amqp.MessageHeader{Durable: true}
				if err := snd.Send(ctx, m, nil); err != nil {
					t.Fatal(err)
				}
			}
			if q, _ := b.Queue("q"); q.Count != int64(len(sizes)) {
				t.Errorf("%d messages wait, want %d", q.Count, len(sizes))
			}
			rcv, err := s.NewReceiver(ctx, "q", nil)
			if err != nil {
				t.Fatal(err)
			}
			for _, n := range sizes {
				m, err := rcv.Receive(ctx, nil)
				if err != nil {
					t.Fatal(err)
				}
				if got := len(m.GetData()); got != n {
					t.Errorf("received %d bytes, want %d", got, n)
				}
				if err := rcv.AcceptMessage(ctx, m); err != nil {
					t.Fatal(err)
				}
			}
			until(t, "the queue to be empty", func() bool { q, _ := b.Queue("q"); return q.Count == 0 })
		})
	}
}
