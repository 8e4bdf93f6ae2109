package cluster

import (
	"os"
	"testing"

	"qdrouter/broker/queue"
	"qdrouter/broker/store"
	"qdrouter/internal/testkit/smalldisk"
)

func TestQuorumSpaceIsThatOfTheBestMajority(t *testing.T) {
	voter := func(capacity int64) *Status { return &Status{Votes: true, State: Ready, Capacity: &capacity} }
	full := voter(500)
	full.Full = true
	lagging := voter(900)
	lagging.Applied = 800
	learner := voter(900)
	learner.Votes = false
	for _, tt := range []struct {
		name    string
		members int
		others  []*Status
		want    int64
		full    bool
	}{
		{"single member", 1, nil, unlimited, false},
		{"larger follower", 3, []*Status{voter(100), voter(300)}, 300, false},
		{"second largest of four", 5, []*Status{voter(100), voter(400), voter(300), voter(200)}, 300, false},
		{"one follower is down", 3, []*Status{voter(100)}, 100, false},
		{"one follower is full", 3, []*Status{full, voter(100)}, 100, false},
		{"both followers are full", 3, []*Status{full, full}, 0, true},
		{"unapplied entries count", 3, []*Status{lagging, voter(50)}, 100, false},
		{"non-voters do not count", 3, []*Status{learner, voter(50)}, 50, false},
		{"a voter without a store", 3, []*Status{{Votes: true, State: Ready}, voter(50)}, unlimited, false},
	} {
		var q quorumSpace
		q.update(tt.others, tt.members, func(index uint64) int64 { return int64(index) })
		q.appended.Add(7)
		q.pending.Add(3)
		if got := q.remaining(); got != tt.want-10 || q.full.Load() != tt.full {
			t.Errorf("%s: %d bytes remain and full is %v, want %d and %v", tt.name, got, q.full.Load(), tt.want-10, tt.full)
		}
	}
}

func TestResyncOnlyWhenItFreesSpaceSafely(t *testing.T) {
	own := store.Stats{Size: 300, Reserve: 100}
	leader := func(live int64) *Status { return &Status{State: Active, Capacity: new(int64), LiveBytes: live} }
	for _, tt := range []struct {
		name   string
		others []*Status
		want   bool
	}{
		{"backlog consumed", []*Status{leader(100), {State: Ready}}, true},
		{"backlog too large", []*Status{leader(101), {State: Ready}}, false},
		{"other follower is down", []*Status{leader(0)}, false},
		{"other follower is full", []*Status{leader(0), {State: Ready, Full: true}}, false},
		{"leader without a store", []*Status{{State: Active}, {State: Ready}}, false},
	} {
		if got := resyncFreesSpace(own, tt.others, 3); got != tt.want {
			t.Errorf("%s: got %v, want %v", tt.name, got, tt.want)
		}
	}
}

// The log records dequeues after another program has used the last byte of the disk.
func TestLogReserveTakesDequeuesOnAFullDisk(t *testing.T) {
	if !smalldisk.Enter(t) {
		return
	}
	disk := smalldisk.New(t, 256<<20)
	m := startSolo(t, disk.Dir, store.Options{})
	term := m.term(t)
	enqueues, dequeues := []queue.Op{declareQueue}, []queue.Op{}
	for seq := queue.Seq(1); seq <= 30_000; seq++ { // more dequeues than fit into the padding of a segment
		op := enqueue(seq, []byte("x"))
		enqueues = append(enqueues, op)
		dequeues = append(dequeues, queue.Op{Kind: queue.Dequeue, Queue: op.Queue, Seq: seq, Reason: queue.Taken})
	}
	commit(t, term, enqueues...)
	noError(t, term.Checkpoint())
	eventually(t, "the reserve", func() bool {
		info, err := os.Stat(m.logReservePath())
		return err == nil && info.Size() > 0
	})
	disk.Fill(0)
	commit(t, term, dequeues...)
	noError(t, term.Checkpoint())
	if left := len(payloads(t, term)); left > 0 {
		t.Errorf("%d messages are left", left)
	}
}
