package store

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"sync"
	"testing"

	"qdrouter/broker/queue"
	"qdrouter/internal/testkit/testsize"
)

// files are the contents of a directory by name.
type files map[string][]byte

func filesOf(t *testing.T, dir string) files {
	t.Helper()
	all := files{}
	entries, _ := os.ReadDir(dir)
	for _, e := range entries {
		content, err := os.ReadFile(filepath.Join(dir, e.Name()))
		if err != nil {
			t.Fatal(err)
		}
		all[e.Name()] = content
	}
	return all
}

func (f files) clone() files {
	clone := files{}
	for name, content := range f {
		clone[name] = slices.Clone(content)
	}
	return clone
}

func (f files) write(t *testing.T) (dir string) {
	t.Helper()
	dir = t.TempDir()
	for name, content := range f {
		if err := os.WriteFile(filepath.Join(dir, name), content, 0o400); err != nil {
			t.Fatal(err)
		}
	}
	return dir
}

// A specimen is a store with a history, so that its freed pages are full of consumed messages.
type specimen struct {
	stopped, killed files // after Close, and just before with commits that only the journals have
	waiting         map[messageRef]bool
}

var specimenQueues = map[queue.ID]string{1: "fifo", 2: "selected", 3: "large", 4: "subscription a", 5: "subscription b"}

func specimenPayload(p messageRef) string {
	n := 20
	if p.queue >= 4 { // the subscriptions share their payloads
		p.queue, n = 4, 40
	}
	if (p.queue == 3 && p.seq == 2) || (p.queue == 4 && p.seq == 30) {
		n = pieceSize / 16
	}
	return strings.Repeat(fmt.Sprintf("<message %d.%06d>", p.queue, p.seq), n)
}

func newSpecimen(t *testing.T) *specimen {
	var flushing sync.Mutex
	dir, r := t.TempDir(), rand.New(rand.NewPCG(1, 2))
	s := open(t, dir, Options{Fault: func(step Step) error {
		if step == StepCarry {
			flushing.Lock()
			defer flushing.Unlock()
		}
		return nil
	}})
	sp, last := &specimen{waiting: map[messageRef]bool{}}, map[queue.ID]queue.Seq{}
	send := func(id queue.ID, n int) (ops []queue.Op) {
		for range n {
			last[id]++
			sp.waiting[messageRef{id, last[id]}] = true
			m := durable(specimenPayload(messageRef{id, last[id]}))
			if id >= 4 {
				m.Shared = uint64(last[id])
			}
			ops = append(ops, enqueue(id, last[id], m))
		}
		return ops
	}
	consume := func(id queue.ID, n int, skip func() bool) (ops []queue.Op) {
		for seq := queue.Seq(1); seq <= last[id] && len(ops) < n; seq++ {
			if sp.waiting[messageRef{id, seq}] && !skip() {
				delete(sp.waiting, messageRef{id, seq})
				ops = append(ops, queue.Op{Kind: queue.Dequeue, Queue: id, Seq: seq})
			}
		}
		return ops
	}
	round := func() []queue.Op {
		return slices.Concat(consume(1, 25, func() bool { return false }), send(1, 50), consume(2, 10, func() bool { return r.IntN(3) > 0 }), send(2, 20),
			consume(4, 5, func() bool { return false }), consume(5, 3, func() bool { return false }), send(4, 6), send(5, 6))
	}
	apply(t, s, declare(1, "fifo", true), declare(2, "selected", true), declare(3, "large", true),
		declare(4, specimenQueues[4], true), declare(5, specimenQueues[5], true))
	checkpointed(t, s, send(3, 3)...)
	for range 4 {
		checkpointed(t, s, round()...)
	}
	flushing.Lock()
	for range 3 {
		apply(t, s, round()...)
	}
	sp.killed = filesOf(t, dir)
	flushing.Unlock()
	if err := s.Close(); err != nil {
		t.Fatal(err)
	}
	sp.stopped = filesOf(t, dir)
	return sp
}

// salvage salvages the files, and checks that the report admits every difference from the original contents.
func (sp *specimen) salvage(t *testing.T, damaged files) (report SalvageReport, recovered int) {
	t.Helper()
	from, dir := damaged.write(t), filepath.Join(t.TempDir(), "new")
	defer os.RemoveAll(from)
	defer os.RemoveAll(dir)
	report, err := Salvage(from, dir)
	if err != nil {
		t.Fatal(err)
	}
	checked, _, err := Inspect(from)
	if err != nil || (checked.Damaged == 0 && !report.Complete() && len(report.Notes)+len(report.Losses) == 0) {
		t.Errorf("the check finds %+v, %v; the salvage %+v", checked, err, report)
	}
	if !reflect.DeepEqual(filesOf(t, from), damaged) {
		t.Error("the original was changed")
	}

	s := open(t, dir, Options{Memory: 1 << 30})
	defer s.Close()
	names, got := map[queue.ID]string{}, map[messageRef]bool{}
	err = s.Load(func(ops []queue.Op) error {
		for _, op := range ops {
			if p := (messageRef{op.Queue, op.Seq}); op.Kind == queue.Declare {
				names[op.Queue] = op.Definition.Name
			} else if op.Kind == queue.Enqueue {
				got[p] = true
				if string(op.Message.Payload) != specimenPayload(p) {
					t.Errorf("message %v has a wrong payload", p)
				}
			}
		}
		return nil
	})
	if err != nil || s.Skipped() > 0 {
		t.Fatalf("the new store loads with %v and %d damaged messages", err, s.Skipped())
	}
	storedPayloads(t, s)
	for id, name := range specimenQueues {
		var truth SalvagedQueue
		for p := range got {
			if p.queue == id {
				truth.Messages++
				if !sp.waiting[p] {
					truth.MaybeConsumed++
				}
			}
		}
		for p := range sp.waiting {
			if p.queue == id && !got[p] {
				truth.Lost++
			}
		}
		i := slices.IndexFunc(report.Queues, func(q SalvagedQueue) bool { return q.Name == names[id] })
		if (i < 0 || names[id] != name) && len(report.Losses) == 0 {
			t.Errorf("queue %s is gone without a warning: %+v", name, report)
		}
		if i < 0 {
			continue
		}
		if q := report.Queues[i]; q.Messages != truth.Messages || q.MaybeConsumed < truth.MaybeConsumed || (q.Lost != truth.Lost && !q.MoreLost) {
			t.Errorf("queue %s is reported as %+v, and the truth is %+v; losses: %q", name, q, truth, report.Losses)
		}
	}
	return report, len(got)
}

func pageOf(content []byte, n int) []byte { return content[n*pageSize : (n+1)*pageSize] }

// usedPages returns the numbers of the pages that are not all zeros and have those bbolt flags; 0 matches any page.
func usedPages(content []byte, flags uint16) (pages []int) {
	for n := range len(content) / pageSize {
		p := pageOf(content, n)
		if len(bytes.Trim(p, "\x00")) > 0 && (flags == 0 || (binary.NativeEndian.Uint64(p) == uint64(n) && binary.NativeEndian.Uint16(p[8:]) == flags)) {
			pages = append(pages, n)
		}
	}
	return pages
}

// lastCommit returns the journal that has the newest commit, and that commit.
func lastCommit(f files) (name string, last commit) {
	for _, journal := range []string{"journal.0", "journal.1"} {
		for _, cm := range scanCommits(f[journal], binary.BigEndian.Uint64(f[journal]), 0) {
			if cm.number > last.number {
				name, last = journal, cm
			}
		}
	}
	return name, last
}

func TestSalvage(t *testing.T) {
	testsize.Heavy(t)
	t.Parallel()
	sp := newSpecimen(t)
	all := len(sp.waiting)
	journal, last := lastCommit(sp.killed)
	overwrite := func(f files, text string) {
		f["queues.db"] = bytes.ReplaceAll(f["queues.db"], []byte(text), make([]byte, len(text)))
	}
	for _, tt := range []struct {
		name     string
		from     files
		damage   func(files)
		complete bool
		atLeast  int    // messages recovered
		want     string // in the report
	}{
		{"no damage", sp.stopped, func(files) {}, true, all, ""},
		{"no damage after a kill", sp.killed, func(files) {}, true, all, "did not stop cleanly"},
		{"all branch pages", sp.stopped, func(f files) {
			for _, n := range usedPages(f["queues.db"], 1) {
				clear(pageOf(f["queues.db"], n))
			}
		}, false, all, "Name:fifo Messages:200 MaybeConsumed:0 Lost:0 MoreLost:false"},
		{"one message", sp.stopped, func(f files) { overwrite(f, "<message 1.000200>") }, false, all - 1, "Name:fifo Messages:199 MaybeConsumed:0 Lost:1 MoreLost:false"},
		{"a large message", sp.stopped, func(f files) { overwrite(f, "<message 3.000002>") }, false, all - 1, "Name:large Messages:2 MaybeConsumed:0 Lost:1 MoreLost:false"},
		{"a shared payload", sp.stopped, func(f files) { overwrite(f, "<message 4.000040>") }, false, all - 2, "Name:subscription b Messages:23 MaybeConsumed:0 Lost:1 MoreLost:false"},
		{"a large shared payload", sp.stopped, func(f files) { overwrite(f, "<message 4.000030>") }, false, all - 1, "Name:subscription b Messages:23 MaybeConsumed:0 Lost:1 MoreLost:false"},
		{"a definition", sp.stopped, func(f files) { overwrite(f, `"fifo"`) }, false, all, "Name:salvaged-1 Messages:200 MaybeConsumed:0 Lost:0"},
		{"both meta pages", sp.stopped, func(f files) { clear(f["queues.db"][:2*pageSize]) }, false, all, "may not be the latest"},
		{"both meta pages after a kill", sp.killed, func(f files) { clear(f["queues.db"][:2*pageSize]) }, true, all, ""},
		{"truncated file", sp.stopped, func(f files) { f["queues.db"] = f["queues.db"][:len(f["queues.db"])*2/3+100] }, false, 50, ""},
		{"missing file", sp.killed, func(f files) { delete(f, "queues.db") }, false, 150, "salvaged-1"},
		{"missing journals", sp.killed, func(f files) { delete(f, "journal.0"); delete(f, "journal.1") }, false, 100, "journal is missing"},
		{"truncated journal", sp.killed, func(f files) { f[journal] = f[journal][:last.at+pageSize] }, false, all - 70, "truncated"},
		{"header of an earlier commit", sp.killed, func(f files) {
			first := scanCommits(f[journal], binary.BigEndian.Uint64(f[journal]), last.number-2)[0]
			clear(f[journal][first.at-commitHeaderSize : first.at])
		}, false, all - 70, "of the journals"},
		{"inside the last commit", sp.killed, func(f files) { clear(f[journal][last.at+pageSize:][:100]) }, false, all - 2, "damaged or unfinished"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			damaged := tt.from.clone()
			tt.damage(damaged)
			report, recovered := sp.salvage(t, damaged)
			if (tt.complete && !report.Complete()) || recovered < tt.atLeast || !strings.Contains(fmt.Sprintf("%+v", report), tt.want) {
				t.Errorf("recovered %d messages: %+v\nwant at least %d, complete %v, and %q", recovered, report, tt.atLeast, tt.complete, tt.want)
			}
		})
	}

	seeds := uint64(60)
	if os.Getenv("QDROUTER_FULL") != "" {
		seeds = 1500
	}
	for seed := range seeds {
		t.Run(fmt.Sprint("seed ", seed), func(t *testing.T) {
			r := rand.New(rand.NewPCG(seed, 0))
			damaged := []files{sp.stopped, sp.killed}[r.IntN(2)].clone()
			for range 1 + r.IntN(3) {
				name := "queues.db"
				if len(damaged[journal]) > int(last.at) && r.IntN(4) == 0 {
					name = journal
				}
				pages := usedPages(damaged[name], []uint16{0, 1, 2, 2, 4}[r.IntN(5)])
				if len(pages) == 0 {
					pages = usedPages(damaged[name], 0)
				}
				n := pages[r.IntN(len(pages))]
				if name == journal && n == int(last.at/pageSize) {
					continue // nothing can show that the last commit existed; the report has a note about that
				}
				garble(r, pageOf(damaged[name], n))
			}
			if _, recovered := sp.salvage(t, damaged); recovered < all*2/3 {
				t.Errorf("recovered only %d of %d messages", recovered, all)
			}
		})
	}
}

func garble(r *rand.Rand, p []byte) {
	switch r.IntN(5) {
	case 0:
		clear(p)
	case 1:
		clear(p[r.IntN(8)*512:][:512])
	case 2:
		for i := r.IntN(2) * 16; i < len(p); i++ {
			p[i] = byte(r.Uint32())
		}
	case 3:
		p[r.IntN(128)] ^= 1 << r.IntN(8) // in the header or the first elements
	default:
		p[r.IntN(len(p))] ^= 1 << r.IntN(8)
	}
}

func TestInspectAgreesWithOpen(t *testing.T) {
	t.Parallel()
	sp := newSpecimen(t)
	for name, f := range map[string]files{"stopped": sp.stopped, "killed": sp.killed} {
		delete(f, "lock")
		dir := f.write(t)
		got, _, err := Inspect(dir)
		if after := filesOf(t, dir); err != nil || !reflect.DeepEqual(after, f) {
			t.Fatalf("%s: %v; the files are %v", name, err, slices.Collect(maps.Keys(after)))
		}
		for file := range f {
			os.Chmod(filepath.Join(dir, file), 0o600)
		}
		s := open(t, dir, Options{})
		want, err := s.Verify()
		if err := errors.Join(err, s.Close()); err != nil || got != want || got.Messages != len(sp.waiting) {
			t.Errorf("%s: Inspect gives %+v, and Open %+v, %v", name, got, want, err)
		}
	}
}

func TestSalvageRefuses(t *testing.T) {
	used, stopped := t.TempDir(), t.TempDir()
	defer open(t, used, Options{}).Close()
	open(t, stopped, Options{}).Close()
	fresh := filepath.Join(t.TempDir(), "new")
	for _, tt := range []struct{ from, dir, want string }{
		{used, fresh, "is in use by process"},
		{stopped, used, "is in use by process"},
		{stopped, stopped, "must be outside"},
		{stopped, filepath.Join(stopped, "a", "b"), "must be outside"},
		{stopped, files{"other": nil}.write(t), "is not empty"},
		{t.TempDir(), fresh, "not the dataDir"},
		{files{"queues.db": bytes.Repeat([]byte("junk"), 9999)}.write(t), fresh, "no readable queue"},
	} {
		if _, err := Salvage(tt.from, tt.dir); err == nil || !strings.Contains(err.Error(), tt.want) {
			t.Errorf("got %v, want %q", err, tt.want)
		}
		if _, err := os.Stat(fresh); err == nil {
			t.Fatalf("the salvage that fails with %q has created the directory", tt.want)
		}
	}
}
