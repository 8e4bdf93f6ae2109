package cluster

import (
	"bytes"
	"context"
	"net"
	"strings"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"qdrouter/broker/queue"
	"qdrouter/broker/store"
)

func TestDecideStartup(t *testing.T) {
	empty := func(id string) *Status { return &Status{Member: id, Life: "life of " + id} }
	stored := func(id string) *Status { return &Status{Member: id, Stored: true} }
	member := func(id, cluster string) *Status {
		return &Status{Member: id, Cluster: cluster, Logged: true, Stored: true}
	}
	founding := &Status{Member: "n1", Cluster: "A", Logged: true, Founding: true}
	founder := member("n1", "A")
	founder.Founders = map[string]string{"n2": "life of n2", "n3": "an earlier life"}
	for _, test := range []struct {
		name   string
		self   *Status
		others []*Status
		want   startupAction
		why    string
	}{
		{"alone", empty("n1"), nil, actionWait, "1 of 3"},
		{"not enough", empty("n1"), []*Status{empty("n2")}, actionWait, "2 of 3"},
		{"the lowest id bootstraps", empty("n1"), []*Status{empty("n3"), empty("n2")}, actionBootstrap, ""},
		{"the others wait for it", empty("n2"), []*Status{empty("n3"), empty("n1")}, actionWait, "n1"},
		{"the member with queues bootstraps", stored("n2"), []*Status{empty("n3"), empty("n1")}, actionBootstrap, ""},
		{"not the lowest then", empty("n1"), []*Status{empty("n3"), stored("n2")}, actionWait, "n2"},
		{"two with queues", empty("n1"), []*Status{stored("n3"), stored("n2")}, actionRefuse, "n2 and n3"},
		{"no leader was elected yet", empty("n3"), []*Status{member("n2", "A"), founding}, actionFollow, ""},
		{"this incarnation was up at the bootstrap", empty("n2"), []*Status{founder}, actionFollow, ""},
		{"an earlier incarnation may have voted", empty("n3"), []*Status{founder}, actionJoin, ""},
		{"late", empty("n3"), []*Status{member("n1", "A"), empty("n2")}, actionJoin, ""},
		{"late with queues", stored("n3"), []*Status{member("n1", "A")}, actionRefuse, "queues of its own"},
		{"its log is lost", &Status{Member: "n1", Cluster: "A", Stored: true, Applied: 7}, []*Status{empty("n2"), empty("n3")}, actionWait, "--mark-clean"},
		{"two clusters", empty("n3"), []*Status{member("n1", "A"), member("n2", "B")}, actionRefuse, "the id B"},
		{"another cluster's data", &Status{Member: "n3", Cluster: "B", Stored: true}, []*Status{member("n1", "A")}, actionRefuse, "n3 has data"},
	} {
		if got, why := decideStartup(test.self, test.others, 3); got != test.want || !strings.Contains(why, test.why) {
			t.Errorf("%s: %d, %q, want %d, %q", test.name, got, why, test.want, test.why)
		}
	}
}

// The entries of an epoch take effect in order and without a gap, and only until the next epoch opens.
func TestEntriesOfAnEpochApplyWithoutGaps(t *testing.T) {
	log := raft.NewInmemStore()
	s := &fsm{dir: t.TempDir(), fail: func(err error) { t.Error(err) }, onQueuesChanged: func() {}, storeWrite: new(writeTimer), getLog: log.GetLog}
	s.open = func() (*store.Store, error) { return store.Open(s.dir, store.Options{Memory: 1 << 20}) }
	if err := s.openStore(); err != nil {
		t.Fatal(err)
	}
	defer func() { s.store.Load().Close() }()
	index := uint64(1)
	ops := func(seq queue.Seq, text string) []byte {
		return store.AppendOps(nil, []queue.Op{{Kind: queue.Enqueue, Queue: 1, Seq: seq, Message: &queue.Message{Payload: []byte(text), Size: uint32(len(text)), Durable: true}}})
	}
	apply := func(kind byte, epoch, number uint64, data []byte, want any) {
		t.Helper()
		index++
		l := &raft.Log{Index: index, Term: 1, Data: append(newEntry(kind, epoch, number, 0), data...)}
		log.StoreLog(l)
		if got := s.Apply(l); got != want {
			t.Errorf("entry %d: %v, want %v", index, got, want)
		}
	}
	apply(entryOpenEpoch, 0, 0, nil, mark{})
	apply(entryWhole, 2, 1, store.AppendOps(nil, []queue.Op{{Kind: queue.Declare, Queue: 1, Seq: 1, Definition: &queue.Definition{Name: "q", Durable: true}}}), nil)
	apply(entryWhole, 2, 2, ops(1, "first"), nil)
	long := ops(2, "in parts")
	apply(entryPart, 2, 3, long[:10], nil)
	apply(entryPart, 2, 4, long[10:20], nil)
	if s.mark.Index != 4 {
		t.Errorf("the store is at entry %d in the middle of a batch, want 4", s.mark.Index)
	}
	snapshot, _ := s.Snapshot()
	if p := snapshot.(*fsmSnapshot); p.index != 4 {
		t.Errorf("the snapshot allows trimming the log up to entry %d, want 4", p.index)
	}
	// After a crash, Raft applies the parts again.
	if err := s.store.Load().Close(); err != nil {
		t.Fatal(err)
	}
	if err := s.openStore(); err != nil {
		t.Fatal(err)
	}
	index = 3
	apply(entryWhole, 2, 2, ops(1, "first"), nil)
	apply(entryPart, 2, 3, long[:10], nil)
	apply(entryPart, 2, 4, long[10:20], nil)
	apply(entryWhole, 2, 5, long[20:], nil)
	apply(entryWhole, 2, 7, ops(3, "behind a gap"), errSuperseded)
	apply(entryPart, 2, 6, ops(3, "left unfinished"), nil)
	apply(entryOpenEpoch, 0, 0, nil, mark{Index: 7, Term: 1, Epoch: 2, Number: 5})
	apply(entryWhole, 2, 7, ops(3, "of the former leader"), errSuperseded)
	apply(entryWhole, 10, 1, ops(3, "last"), nil)
	if err := s.store.Load().Checkpoint(); err != nil {
		t.Fatal(err)
	}
	var got [][]byte
	s.store.Load().Load(func(ops []queue.Op) error {
		for _, op := range ops {
			if op.Kind == queue.Enqueue {
				got = append(got, op.Message.Payload)
			}
		}
		return nil
	})
	if want := "first, in parts, last"; string(bytes.Join(got, []byte(", "))) != want {
		t.Errorf("the store has %s, want %s", got, want)
	}
}

// After Raft was restarted, as in a recovery or resync, the member answers on every new connection.
func TestFormerTransportTakesNoConnections(t *testing.T) {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	at := listener.Addr().String()
	m, err := New(Options{Name: "c", Member: "n1", Members: []Peer{{"n1", at}}, Dir: t.TempDir(), Listener: listener,
		Dial: func(context.Context, string) (net.Conn, error) { return net.Dial("tcp", at) },
		Lead: func(ctx context.Context, t *Term) { <-ctx.Done(); t.Close() },
	})
	if err != nil {
		t.Fatal(err)
	}
	defer m.Close()
	if err := m.runOffline(func() error { return nil }); err != nil {
		t.Fatal(err)
	}
	other := raft.NewNetworkTransport((&raftConns{m: m, open: map[net.Conn]struct{}{}}).newLayer(), 0, time.Minute, t.Output())
	defer other.Close()
	for i := range 4 {
		if err := other.RequestVote("n1", raft.ServerAddress(at), &raft.RequestVoteRequest{RPCHeader: raft.RPCHeader{ProtocolVersion: raft.ProtocolVersionMax}}, new(raft.RequestVoteResponse)); err != nil {
			t.Errorf("connection %d: %v", i, err)
		}
	}
}
