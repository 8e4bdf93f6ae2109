package resumption

import (
	"errors"
	"io"
	"os"
	"path/filepath"
	"testing"
	"time"

	"qdrouter/amqp"
	"qdrouter/broker"
	"qdrouter/broker/store"
	"qdrouter/internal/backupfile"
	. "qdrouter/tests/internal/client"
	. "qdrouter/tests/internal/testbed"
)

// A copier copies the store of a stopped router into an empty directory.
type copier func(t testing.TB, from, to string) error

func copyFiles(_ testing.TB, from, to string) error { return os.CopyFS(to, os.DirFS(from)) }

func restoreBackup(t testing.TB, from, to string) error {
	b, err := broker.New(broker.Options{Name: "broker", Dir: from})
	if err != nil {
		return err
	}
	path := filepath.Join(t.TempDir(), "backup")
	saved := backupfile.Save(path, false, func(w io.Writer) error { return b.Backup(t.Context(), backupfile.Header{}, w) })
	_, _, err = store.Restore(path, to)
	return errors.Join(saved, err, b.Close())
}

// startWithCopy starts an access router and the host A of the queue q. It configures the router id with a copy of A's store.
func startWithCopy(t *Simulation, id string, copyStore copier) (access, original, copied *Router) {
	access = Interior(t, "X")
	original = Interior(t, "A", StoreSection(t), QueueSection("q"), TopicSection("t")).Join(access)
	copied = Interior(t, id, StoreSection(t), QueueSection("q"), TopicSection("t")).Join(access)
	dir := filepath.Join(t.Scratch, "copy")
	copied.Process = &SimProcess{Data: dir} // a router starts with the data of its last run
	Start(access, original)
	access.AwaitOnline(original)
	original.Process.Terminate(t)
	access.AwaitOffline(original)
	if err := copyStore(t, original.Process.(*SimProcess).Data, dir); err != nil {
		t.Fatal(err)
	}
	Start(original)
	access.AwaitOnline(original)
	return access, original, copied
}

// crashBeforeOutcomes sends ten messages, and kills host when it has stored its share of them.
func crashBeforeOutcomes(t *Simulation, access, host *Router) (sent []*Delivery) {
	producer := access.Connect(t).Sender(Named, "q")
	producer.AwaitCredit()
	time.Sleep(time.Second) // until every shard has given credit
	reset := t.LoseTraffic(host, access)
	for _, body := range Numbers(0, 10) {
		sent = append(sent, producer.Send(Durable(body)))
	}
	time.Sleep(100 * time.Millisecond)
	host.Process.Kill()
	reset()
	access.AwaitOffline(host)
	return sent
}

func expectStoredOnce(t *Simulation, sent []*Delivery, hosts ...*Router) {
	t.Helper()
	for _, d := range sent {
		d.ExpectOutcome(amqp.CodeAccepted)
	}
	stored := 0
	for _, host := range hosts {
		q, _ := host.Process.(*SimProcess).Broker("broker").Queue("q")
		stored += int(q.Count)
	}
	if stored != len(sent) {
		t.Errorf("%d messages were sent, and %d are stored", len(sent), stored)
	}
}

// QUEUE 2.14
func TestCopiedStoreDoesNotAnswerForItsOriginal(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct {
		name  string
		copy  copier
		first bool // the copy starts while the original is stopped
	}{
		{"copied files", copyFiles, false},
		{"copied files that start first", copyFiles, true},
		{"restored", restoreBackup, false},
	} {
		t.Run(tt.name, func(t *testing.T) {
			Simulate(t, time.Millisecond, func(t *Simulation) {
				access, original, copied := startWithCopy(t, "B", tt.copy)
				if tt.first {
					original.Process.Terminate(t)
				}
				Start(copied)
				access.AwaitOnline(copied)
				if tt.first {
					Start(original)
					access.AwaitOnline(original)
				}
				sent := crashBeforeOutcomes(t, access, original)
				time.Sleep(10 * time.Second)
				Start(original)
				expectStoredOnce(t, sent, original, copied)
			})
		})
	}
}

// QUEUE 2.14
func TestCopiedStoreCanReplaceItsOriginal(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct {
		name, id string
		copy     copier
	}{
		{"restored at the same host", "A", restoreBackup},
		{"moved to another host", "B", copyFiles},
	} {
		t.Run(tt.name, func(t *testing.T) {
			Simulate(t, time.Millisecond, func(t *Simulation) {
				access, original, copied := startWithCopy(t, tt.id, tt.copy)
				sent := crashBeforeOutcomes(t, access, original)
				Start(copied)
				expectStoredOnce(t, sent, copied)
			})
		})
	}
}

// QUEUE 2.14: the store takes over the names, but cannot know what its original has stored.
func TestStoreRestoredAtAnotherHostLeavesSendsInDoubt(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		access, original, restored := startWithCopy(t, "B", restoreBackup)
		sent := crashBeforeOutcomes(t, access, original)
		Start(restored)
		access.AwaitAbsence("knownBroker", "A:broker")
		for _, d := range sent {
			if got := d.Outcome(); !got.RejectedWith("qd:send-in-doubt") {
				t.Errorf("the outcome is %v, want a send in doubt", got)
			}
		}
		access.Publish("q", "after")
		access.Connect(t).Receiver("q").ExpectOnly("after")
	})
}

// QUEUE 2.14: the copy lacks the later subscriptions, so it takes no publishes, even after a restart of the publisher's router.
func TestCopiedStoreDoesNotTakeTheTopics(t *testing.T) {
	t.Parallel()
	for name, copyStore := range map[string]copier{"copied files": copyFiles, "restored": restoreBackup} {
		Simulated(t, name, func(t *Simulation) {
			access, original, copied := startWithCopy(t, "B", copyStore)
			access.Archive("t")
			Start(copied)
			access.AwaitOnline(copied)
			original.Process.Terminate(t)
			access.Process.Terminate(t)
			Start(access)
			access.AwaitOnline(copied)
			d := access.Connect(t).Sender(Anonymous, "t").Send(Durable("m"))
			time.Sleep(20 * time.Second)
			Start(original)
			d.ExpectOutcome(amqp.CodeAccepted)
			DialAs(t, access.Clients, "archive").Session().Receiver("t", DurableSubscriber("t")).Fetch("m")
		})
	}
}
