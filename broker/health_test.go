package broker

import (
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"qdrouter/broker/queue"
	"qdrouter/broker/store"
)

// heldStore finishes its batches when the test says so.
type heldStore struct{ held chan func(error) }

func (s heldStore) Apply(_ []queue.Op, done func(error))                    { s.held <- done }
func (s heldStore) ApplyLazily(ops []queue.Op, done func(error))            { s.Apply(ops, done) }
func (heldStore) Load(func([]queue.Op) error) error                         { return nil }
func (heldStore) Read(queue.ID, []queue.Seq, func(queue.Seq, []byte)) error { return nil }
func (heldStore) Full() bool                                                { return false }
func (heldStore) Stats() store.Stats                                        { return store.Stats{} }
func (heldStore) Close() error                                              { return nil }

func wantStall(t *testing.T, b *Broker, limit time.Duration, want string) {
	t.Helper()
	if err := b.Stalled(limit); (err == nil) != (want == "") || (err != nil && !strings.Contains(err.Error(), want)) {
		t.Errorf("Stalled = %v, want %q", err, want)
	}
}

func TestStalledDisk(t *testing.T) {
	for _, clustered := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			s := heldStore{make(chan func(error), 10)}
			b, err := New(Options{Name: "b", Store: s})
			if err != nil {
				t.Fatal(err)
			}
			want := ""
			if !clustered {
				k := b.lock()
				k.opts.Store, want = nil, "its disk has not finished a commit" // as if it had opened s itself
				k.unlock()
			}
			time.Sleep(2 * time.Minute)
			wantStall(t, b, time.Minute, "") // idle

			b.Declare(queue.Definition{Name: "q", Durable: true}) // times out waiting for the disk
			wantStall(t, b, time.Minute, "")                      // slow
			time.Sleep(time.Minute)
			wantStall(t, b, time.Minute, want)

			(<-s.held)(nil)
			time.Sleep(time.Second)
			wantStall(t, b, time.Minute, "")

			b.Close()
			time.Sleep(2 * time.Minute)
			wantStall(t, b, time.Minute, "")
		})
	}
}

func TestStalledLock(t *testing.T) {
	t.Parallel()
	b, err := New(Options{Name: "b"})
	if err != nil {
		t.Fatal(err)
	}
	defer b.Close()
	k := b.lock()
	k.progress.locked.Store(-time.Hour.Milliseconds()) // the ticker has waited that long
	wantStall(t, b, time.Minute, "the broker b is stuck: one operation has blocked all queues")
	k.unlock()
	for deadline := time.Now().Add(time.Minute); b.Stalled(30*time.Minute) != nil; time.Sleep(time.Millisecond) {
		if time.Now().After(deadline) {
			t.Fatal("the broker stays stuck after its lock was released")
		}
	}
	wantStall(t, Elsewhere("follower", func() (string, uint16, error) { return "", 0, nil }), 0, "")
}
