package cluster

import (
	"bytes"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"testing"

	"qdrouter/broker/queue"
	"qdrouter/broker/store"
	"qdrouter/internal/files/format"
	"qdrouter/internal/testkit/damagetest"
	"qdrouter/internal/testkit/testsize"
)

func copyOf(t *testing.T, dir string) string {
	t.Helper()
	to := t.TempDir()
	noError(t, os.CopyFS(to, os.DirFS(dir)))
	return to
}

// After any one wrong bit or truncation, a member has all its messages, or knows that it needs a resync.
func TestDamageIsAlwaysNoticed(t *testing.T) {
	t.Parallel()
	trials, r := damagetest.Trials(t, testsize.Pick(10, 60))
	small, dir := store.Options{Memory: 1 << 20, Reserve: 1 << 20}, t.TempDir()
	s := startSolo(t, dir, small)
	term := s.term(t)
	commit(t, term, declareQueue)
	var want [][]byte
	for seq := range queue.Seq(60) {
		want = append(want, fmt.Appendf(nil, "%300d", seq))
		if commit(t, term, enqueue(seq+1, want[seq])); seq == 40 {
			noError(t, s.RequireVersion(format.Cluster, "the test"))
			noError(t, s.raft.Load().Snapshot().Error())
			noError(t, s.versions.save())
		}
	}
	killed := copyOf(t, dir)
	s.close()
	outcomes := map[string]int{}
	for trial := range trials {
		damaged := copyOf(t, []string{dir, killed}[trial%2])
		damage, err := damagetest.Once(r, damaged)
		noError(t, err)
		t.Run(damage, func(t *testing.T) { outcomes[startDamaged(t, damaged, small, want)]++ })
		os.RemoveAll(damaged)
	}
	t.Log(outcomes)
}

// startDamaged starts a member that is alone, and so cannot resync, and returns what it has made of its files.
func startDamaged(t *testing.T, dir string, o store.Options, want [][]byte) (outcome string) {
	s := startSolo(t, dir, o)
	defer s.close()
	eventually(t, "the start", func() bool {
		status := s.Status()
		return len(s.terms) > 0 || status.State == Failed || (status.State == Starting && status.Why != whyStarting)
	})
	switch status := s.Status(); {
	case status.State == Starting && !HasLog(dir):
		return "joins again"
	case needsResync(s.failure()):
		return "resyncs"
	case status.State != Active:
		t.Errorf("the member is %s: %s", status.State, status.Why)
	case status.Damage > 0:
		return "has damaged records"
	default:
		if got := payloads(t, s.term(t)); !slices.EqualFunc(got, want, bytes.Equal) {
			t.Errorf("it has %d of %d messages", len(got), len(want))
		}
	}
	return "whole"
}

func TestEveryBitOfTheJSONFilesIsChecked(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	file := snapshotStore{&fsm{dir: dir}}
	want := snapshotRecord{Stored: 7}
	want.Version, want.Index, want.Term = 1, 9, 3
	noError(t, file.write(want))
	v := versions{path: filepath.Join(dir, versionsFile), record: versionRecord{Format: 1, Required: 3, Cluster: "c"}, dirty: true}
	noError(t, v.save())
	for path, check := range map[string]func() error{
		file.path(): func() error {
			if got, err := file.read(); !needsResync(err) && (err != nil || fmt.Sprint(got) != fmt.Sprint(want)) {
				return fmt.Errorf("%+v, %w", got, err)
			}
			return nil
		},
		v.path: func() error { return new(versions).load(v.path, func(string, ...any) {}) },
	} {
		intact, _ := os.ReadFile(path)
		for bit := range 8 * len(intact) {
			text := bytes.Clone(intact)
			text[bit/8] ^= 1 << (bit % 8)
			noError(t, os.WriteFile(path, text, 0o600))
			if err := check(); err != nil {
				t.Errorf("%s: %v", text, err)
			}
		}
	}
}

func TestOneMemberReplacesDamagedRecordsAtATime(t *testing.T) {
	status := func(id, state string, damaged bool) *Status {
		if damaged {
			return &Status{Member: id, State: state, Damage: damagedRecords}
		}
		return &Status{Member: id, State: state, Intact: true}
	}
	for name, tt := range map[string]struct {
		others []*Status
		want   bool
	}{
		"the others are intact":     {[]*Status{status("A", Active, false), status("C", Ready, false)}, true},
		"a higher id waits":         {[]*Status{status("A", Active, false), status("C", Ready, true)}, true},
		"a lower id comes first":    {[]*Status{status("A", Ready, true), status("C", Active, false)}, false},
		"the leader is damaged":     {[]*Status{status("A", Ready, false), status("C", Active, true)}, false},
		"the leader is older":       {[]*Status{{Member: "A", State: Active}, status("C", Ready, false)}, false},
		"the leader is full":        {[]*Status{{Member: "A", State: Active, Intact: true, Full: true}, status("C", Ready, false)}, false},
		"the majority needs it":     {[]*Status{status("A", Active, false), status("C", Silent, false)}, false},
		"another member catches up": {[]*Status{status("A", Active, false), status("C", CatchUp, false)}, false},
	} {
		if got := mayReplaceRecords(status("B", Ready, true), tt.others, 3); got != tt.want {
			t.Errorf("%s: %v", name, got)
		}
	}
}

func TestAMemberThatIsAloneAndCannotLoadItsStoreSaysSo(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	s := startSolo(t, dir, store.Options{})
	term := s.term(t)
	ops := []queue.Op{declareQueue}
	for seq := range queue.Seq(100) {
		ops = append(ops, enqueue(seq+1, fmt.Appendf(nil, "%200d.", seq)))
	}
	commit(t, term, ops...)
	noError(t, term.Checkpoint())
	file, err := os.OpenFile(filepath.Join(dir, "queues.db"), os.O_RDWR, 0)
	noError(t, err)
	defer file.Close()
	data, _ := os.ReadFile(file.Name())
	_, err = file.WriteAt([]byte{1}, int64(bytes.Index(data, []byte(" 50."))&^4095+10)) // the page's number of elements
	noError(t, err)
	err = term.Load(func([]queue.Op) error { return nil })
	if got := s.Status(); err == nil || got.State != Stalled || got.Why != whyUnloadable {
		t.Errorf("Load gives %v, and the member is %s: %s", err, got.State, got.Why)
	}
}

func TestDamagedMembersDoNotOutvoteAnIntactOne(t *testing.T) {
	m := startSolo(t, t.TempDir(), store.Options{})
	m.term(t)
	m.fsm.digests.Store(&[]storeDigest{{Index: 7, Digest: 2}})
	for level, want := range []bool{true, false} {
		m.fsm.noteDamage(damageLevel(level))
		others := []*Status{{Notes: m.Status().Notes}, {Notes: m.Status().Notes}}
		if got := divergesFromMajority([]storeDigest{{Index: 7, Digest: 1}}, others, 3); got != want {
			t.Errorf("beside members with damage of level %d: %v", level, got)
		}
	}
}

func TestASingleMemberDoesNotOutvoteARemovedOne(t *testing.T) {
	m := startSolo(t, t.TempDir(), store.Options{})
	m.term(t)
	m.fsm.digests.Store(&[]storeDigest{{Index: 7, Digest: 2}})
	if divergesFromMajority([]storeDigest{{Index: 7, Digest: 1}}, []*Status{{Notes: m.Status().Notes}}, 1) {
		t.Error("the removed member counts as diverged")
	}
}

func TestLossesAreAcceptedOnlyIfEveryMemberIsDamaged(t *testing.T) {
	leader, damaged := &Status{State: Active, Damage: damagedRecords}, &Status{State: Ready, Damage: damagedRecords}
	for name, tt := range map[string]struct {
		self   *Status
		others []*Status
		want   bool
	}{
		"all are damaged":      {leader, []*Status{damaged, {State: Ready, Damage: damagedStructure}}, true},
		"one is intact":        {leader, []*Status{damaged, {State: Ready, Full: true}}, false},
		"one does not answer":  {leader, []*Status{damaged}, false},
		"one is catching up":   {leader, []*Status{damaged, {State: CatchUp, Damage: damagedRecords}}, false},
		"it is a follower":     {damaged, []*Status{damaged, damaged}, false},
		"its disk is full":     {&Status{State: Active, Damage: damagedRecords, Full: true}, []*Status{damaged, damaged}, false},
		"its pages are broken": {&Status{State: Active, Damage: damagedStructure}, []*Status{damaged, damaged}, false},
	} {
		if got := hasBestStore(tt.self, tt.others, 3); got != tt.want {
			t.Errorf("%s: %v", name, got)
		}
	}
}

// Its request could reach a leader that has only just returned, and undo a removal.
func TestADamagedMemberAsksToRejoinOnlyIfItIsStillAMember(t *testing.T) {
	for name, tt := range map[string]struct {
		others []*Status
		want   bool
	}{
		"it is listed":      {[]*Status{{State: Active, Votes: true, Members: []string{"A", "C"}}}, true},
		"it was removed":    {[]*Status{{State: Active, Votes: true, Members: []string{"A"}}}, false},
		"a peer is joining": {[]*Status{{State: CatchUp, Members: []string{"A"}}}, false},
		"no peer answers":   {nil, false},
		"a peer is stalled": {[]*Status{{State: Stalled, Votes: true, Members: []string{"A"}}}, false},
	} {
		if got := isStillMember(&Status{Member: "C"}, tt.others); got != tt.want {
			t.Errorf("%s: %v", name, got)
		}
	}
}

func TestAMemberWhoseDamageIsGoneResyncsLast(t *testing.T) {
	leader := &Status{Member: "L", State: Active, Intact: true}
	healed := func(id string) *Status { return &Status{Member: id, State: Ready, Intact: true, AwaitsResync: true} }
	damaged := &Status{Member: "C", State: Ready, Damage: damagedRecords}
	for _, pair := range [][2]*Status{{damaged, healed("A")}, {healed("A"), healed("B")}, {healed("B"), {Member: "A", State: Ready, Intact: true}}} {
		first, second := pair[0], pair[1]
		if !mayReplaceRecords(first, []*Status{leader, second}, 3) || mayReplaceRecords(second, []*Status{leader, first}, 3) {
			t.Errorf("%+v does not resync before %+v", first, second)
		}
	}
}
