package broker_test

import (
	"context"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	goamqp "github.com/Azure/go-amqp"

	"qdrouter/broker/cluster"
	"qdrouter/broker/queue"
	"qdrouter/broker/store"
	"qdrouter/internal/testkit/smalldisk"
	"qdrouter/internal/testkit/testsize"
)

// startOnDisks starts a three-member cluster on file systems of these sizes in MiB, with n1 as its leader.
func startOnDisks(t *testing.T, sizes ...int64) *testCluster {
	var disks []*smalldisk.Disk // created first, so that they are unmounted after the members have stopped
	for _, size := range sizes {
		disks = append(disks, smalldisk.New(t, size<<20))
	}
	f := newTestCluster(t, len(sizes))
	f.queues = []queue.Definition{{Name: "q", Durable: true}}
	for i, p := range f.peers {
		m := f.all[p.ID]
		m.disk, m.dir = disks[i], disks[i].Dir
	}
	f.start()
	until(t, "n1 to be the leader", func() bool { return f.awaitHealthy() == "n1" || f.all["n1"].Transfer("n1") == nil })
	f.awaitState("n1", cluster.Active)
	return f
}

// withSession calls use with new sessions to the leader until ctx ends.
func (f *testCluster) withSession(ctx context.Context, use func(*goamqp.Session)) {
	for ctx.Err() == nil {
		c, err := goamqp.Dial(ctx, "amqp://"+f.front.Addr().String(), nil)
		if err != nil {
			continue
		}
		if session, err := c.NewSession(ctx, nil); err == nil {
			use(session)
		}
		c.Close()
	}
}

// untilWhileCounting is until with a deadline that restarts whenever count grows. Under the race detector, the hundreds of MiB of these
// tests can take minutes.
func untilWhileCounting(t *testing.T, what string, count *atomic.Int64, ok func() bool) {
	t.Helper()
	for done := false; !done; {
		before := count.Load()
		until(t, fmt.Sprintf("%s, after %d messages", what, before), func() bool {
			done = ok()
			return done || count.Load() > before
		})
	}
}

// sendUntil sends durable messages of that size from four clients until done returns true, and returns how many were accepted.
func (f *testCluster) sendUntil(what string, size int, done func(accepted int64) bool) int64 {
	var accepted atomic.Int64
	ctx, cancel := context.WithCancel(f.t.Context())
	var sending sync.WaitGroup
	defer sending.Wait()
	defer cancel()
	for range 4 {
		sending.Go(func() {
			m := goamqp.NewMessage(make([]byte, size))
			m.Header = &goamqp.MessageHeader{Durable: true}
			f.withSession(ctx, func(session *goamqp.Session) {
				sender, err := session.NewSender(ctx, "q", nil)
				for err == nil {
					if err = sender.Send(ctx, m, nil); err == nil {
						accepted.Add(1)
					}
				}
			})
		})
	}
	untilWhileCounting(f.t, what, &accepted, func() bool { return done(accepted.Load()) })
	return accepted.Load()
}

// consumeAll empties the queue, which must deliver at least the accepted messages.
func (f *testCluster) consumeAll(accepted int64) {
	var received atomic.Int64
	ctx, cancel := context.WithCancel(f.t.Context())
	var receiving sync.WaitGroup
	defer receiving.Wait()
	defer cancel()
	receiving.Go(func() {
		f.withSession(ctx, func(session *goamqp.Session) {
			receiver, err := session.NewReceiver(ctx, "q", &goamqp.ReceiverOptions{Credit: 16})
			for err == nil {
				var m *goamqp.Message
				if m, err = receiver.Receive(ctx, nil); err == nil {
					received.Add(1)
					err = receiver.AcceptMessage(ctx, m)
				}
			}
		})
	})
	untilWhileCounting(f.t, "an empty queue", &received, func() bool { return received.Load() >= accepted && f.depth() == 0 })
}

// A leader with a large disk pauses senders before it fills the disks of a majority. The follower with the smallest disk
// fills up, and recovers once the backlog is consumed.
func TestClusterWithUnequalDisks(t *testing.T) {
	testsize.Heavy(t)
	if !smalldisk.Enter(t) {
		return
	}
	f := startOnDisks(t, 1024, 440, 220)
	if reserve := f.all["n3"].StoreStats().Reserve; reserve != store.FullReserve {
		t.Fatalf("a new member on a small disk has a reserve of %d bytes", reserve)
	}
	last, lastAccepted := int64(0), time.Now()
	accepted := f.sendUntil("the leader to pause its senders", 512<<10, func(accepted int64) bool {
		if accepted != last {
			last, lastAccepted = accepted, time.Now()
		}
		return time.Since(lastAccepted) > 2*time.Second && strings.Contains(f.all["n1"].Status().Why, "senders are paused")
	})
	if s := f.all["n2"].Status(); s.NoRoom {
		t.Errorf("n2 cannot write any more: %+v", s)
	}
	f.consumeAll(accepted)
	until(t, "all members to have space and to be in sync", func() bool {
		for _, m := range f.all {
			if s := m.Status(); !s.InSync() || s.Full {
				return false
			}
		}
		return true
	})
	f.sendOne(newLedger(), 1)
}
