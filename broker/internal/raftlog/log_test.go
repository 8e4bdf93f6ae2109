package raftlog

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"math/rand/v2"
	"os"
	"path/filepath"
	"syscall"
	"testing"

	"github.com/hashicorp/raft"

	"qdrouter/internal/files/format"
	"qdrouter/internal/testkit/smalldisk"
)

func must(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func openLog(t testing.TB, dir string) *Log {
	t.Helper()
	l, err := Open(dir)
	must(t, err)
	t.Cleanup(func() { l.closeFiles() })
	return l
}

func createLog(t testing.TB, dir string) *Log {
	t.Helper()
	must(t, Create(dir, nil))
	return openLog(t, dir)
}

func newEntry(index, term uint64, size int) *raft.Log {
	return &raft.Log{Index: index, Term: term, Type: raft.LogType(index % 6), Data: bytes.Repeat([]byte{byte(index + term)}, size)}
}

// expect checks that the log has exactly these entries.
func expect(t *testing.T, l *Log, want []*raft.Log) {
	t.Helper()
	var wantFirst, wantLast uint64
	if len(want) > 0 {
		wantFirst, wantLast = want[0].Index, want[len(want)-1].Index
	}
	first, _ := l.FirstIndex()
	last, _ := l.LastIndex()
	if first != wantFirst || last != wantLast {
		t.Fatalf("the log has entries %d to %d, want %d to %d", first, last, wantFirst, wantLast)
	}
	var got raft.Log
	for _, w := range want {
		if err := l.GetLog(w.Index, &got); err != nil || got.Term != w.Term || got.Type != w.Type || !bytes.Equal(got.Data, w.Data) {
			t.Fatalf("entry %d: term %d, type %d, %d bytes, %v; want term %d, type %d, %d bytes", w.Index, got.Term, got.Type, len(got.Data), err, w.Term, w.Type, len(w.Data))
		}
	}
	for _, index := range []uint64{first - 1, last + 1} {
		if err := l.GetLog(index, &got); err != raft.ErrLogNotFound {
			t.Fatalf("entry %d, outside the log: %v", index, err)
		}
	}
}

func TestLogMatchesAModelAcrossRestarts(t *testing.T) {
	t.Parallel()
	dir, random := t.TempDir(), rand.New(rand.NewPCG(1, 2))
	l, next := createLog(t, dir), uint64(2)
	var model []*raft.Log
	for term := uint64(1); term < 200; term++ {
		switch action := random.IntN(20); {
		case action < 12 || len(model) == 0:
			if action == 0 { // after a snapshot
				model, next = nil, next+10
			}
			var batch []*raft.Log
			for range 1 + random.IntN(4) {
				batch = append(batch, newEntry(next, term, []int{0, 20, 5000, SegmentSize / 6}[random.IntN(4)]))
				next++
			}
			must(t, l.StoreLogs(batch))
			model = append(model, batch...)
		case action < 14:
			n := random.IntN(len(model))
			must(t, l.DeleteRange(0, model[n].Index))
			model = model[n+1:]
		case action < 16:
			n := random.IntN(len(model))
			must(t, l.DeleteRange(model[n].Index, next-1))
			model, next = model[:n], model[n].Index
		default:
			must(t, l.SetUint64([]byte("term"), term))
			if action < 18 {
				must(t, l.Close())
			} else {
				must(t, l.closeFiles()) // a crash
			}
			l = openLog(t, dir)
			if got, err := l.GetUint64([]byte("term")); got != term || err != nil {
				t.Fatalf("the term is %d, %v; want %d", got, err, term)
			}
		}
		expect(t, l, model)
	}
}

func TestOnlyUnconfirmedEntriesCountAsTorn(t *testing.T) {
	t.Parallel()
	const third = 2 * (recordSize + 100)
	for name, harm := range map[string]func(f *os.File){
		"cut":    func(f *os.File) { f.Truncate(third + 50) },
		"record": func(f *os.File) { f.WriteAt([]byte{0xff}, third+17) },
		"data":   func(f *os.File) { f.WriteAt([]byte{0xff}, third+50) },
	} {
		for _, confirmed := range []string{"", "header", "watermark"} {
			t.Run(fmt.Sprint(name, "/confirmed=", confirmed), func(t *testing.T) {
				dir := t.TempDir()
				l := createLog(t, dir)
				entries := []*raft.Log{newEntry(1, 1, 100), newEntry(2, 1, 100), newEntry(3, 1, 100), newEntry(4, 1, 100)}
				must(t, l.StoreLogs(entries))
				if confirmed == "header" {
					must(t, l.Confirm())
				}
				if confirmed != "watermark" { // a power failure
					must(t, os.Truncate(filepath.Join(l.dir, watermarkFile), 0))
				}
				harm(l.tail().file)
				must(t, l.closeFiles())
				l = openLog(t, dir)
				if confirmed != "" {
					if last, _ := l.LastIndex(); last != 4 || !errors.Is(l.GetLog(3, new(raft.Log)), ErrDamaged) {
						t.Errorf("the log ends at %d and entry 3 gives %v; want 4 and damage", last, l.GetLog(3, new(raft.Log)))
					}
					return
				}
				entries[2] = newEntry(3, 2, 100)
				must(t, l.StoreLog(entries[2]))
				must(t, l.closeFiles())
				expect(t, openLog(t, dir), entries[:3]) // the old entry 4 must not come back
			})
		}
	}
}

func TestAReadErrorIsNotTheEndOfTheLog(t *testing.T) {
	dir := t.TempDir()
	must(t, createLog(t, dir).Close())
	must(t, os.MkdirAll(filepath.Join(dir, SegmentDir, segmentName(1), "unreadable"), 0o700))
	if _, err := OpenReadOnly(dir); !errors.Is(err, ErrDamaged) || !errors.Is(err, syscall.EISDIR) {
		t.Errorf("got %v", err)
	}
}

func TestAppendsNeedNoDescriptor(t *testing.T) {
	l := createLog(t, t.TempDir())
	entries := []*raft.Log{newEntry(1, 1, SegmentSize), newEntry(2, 1, 100), newEntry(3, 1, 100)}
	must(t, l.StoreLog(entries[0]))
	var limit syscall.Rlimit
	must(t, syscall.Getrlimit(syscall.RLIMIT_NOFILE, &limit))
	must(t, syscall.Setrlimit(syscall.RLIMIT_NOFILE, &syscall.Rlimit{Max: limit.Max})) // the test is not parallel, so no other runs now
	err := l.StoreLog(entries[1])
	must(t, errors.Join(err, syscall.Setrlimit(syscall.RLIMIT_NOFILE, &limit), l.StoreLog(entries[2])))
	expect(t, l, entries)
}

func TestMissingSegmentsAreDamage(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	l := createLog(t, dir)
	for i := range uint64(3) {
		must(t, l.StoreLog(newEntry(i+1, 1, SegmentSize)))
	}
	must(t, l.Close())
	for _, lost := range []uint64{2, 3, 1} {
		must(t, os.Remove(filepath.Join(dir, SegmentDir, segmentName(lost))))
		l = openLog(t, dir)
		if err := l.GetLog(max(lost, 4-lost), new(raft.Log)); !errors.Is(err, ErrDamaged) {
			t.Errorf("without segment %d: %v", lost, err)
		}
		must(t, l.Close())
	}
}

func TestHeaderSurvivesDamageToOneCopyAndRefusesNewerVersions(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	l := createLog(t, dir)
	must(t, errors.Join(l.Set([]byte("vote"), []byte("B")), l.Close()))
	path := filepath.Join(dir, HeaderFile)
	intact, _ := os.ReadFile(path)
	for _, tt := range []struct {
		name   string
		change func(b []byte)
		want   error
	}{
		{"first copy", func(b []byte) { clear(b[:slotSize]) }, nil},
		{"second copy", func(b []byte) { b[slotSize+20]++ }, nil},
		{"both copies", func(b []byte) { b[20]++; b[slotSize+20]++ }, ErrDamaged},
		{"another file", func(b []byte) { clear(b) }, ErrOtherFormat},
		{"newer", func(b []byte) {
			b[15]++
			binary.BigEndian.PutUint32(b[8:], crc32.Checksum(b[12:slotSize], castagnoli))
		}, format.ErrNewer},
	} {
		changed := bytes.Clone(intact)
		tt.change(changed)
		must(t, os.WriteFile(path, changed, 0o600))
		l, err := OpenReadOnly(dir)
		if !errors.Is(err, tt.want) {
			t.Errorf("%s: %v, want %v", tt.name, err, tt.want)
		}
		if err == nil {
			if vote, _ := l.Get([]byte("vote")); string(vote) != "B" {
				t.Errorf("%s: the vote is %q, want B", tt.name, vote)
			}
			must(t, l.Close())
		}
	}
}

func TestFullDiskRefusesOnlyAppends(t *testing.T) {
	if !smalldisk.Enter(t) {
		return
	}
	disk := smalldisk.New(t, 4*SegmentSize)
	l := createLog(t, disk.Dir)
	var entries []*raft.Log
	add := func() error {
		e := newEntry(uint64(len(entries)+1), 1, SegmentSize/2)
		err := l.StoreLog(e)
		if err == nil {
			entries = append(entries, e)
		}
		return err
	}
	for range 4 { // within a segment and at the start of one
		disk.Fill(SegmentSize / 4)
		if err := add(); !errors.Is(err, syscall.ENOSPC) {
			t.Fatalf("on a full disk: %v", err)
		}
		disk.Release()
		must(t, add())
	}
	disk.Fill(0)
	must(t, errors.Join(l.SetUint64([]byte("term"), 7), l.Close()))
	l = openLog(t, disk.Dir)
	expect(t, l, entries)
	must(t, l.DeleteRange(0, l.Excess(0)))
	must(t, add())
	expect(t, l, entries[2:])
}

func BenchmarkAppend(b *testing.B) {
	l := createLog(b, b.TempDir())
	e := newEntry(0, 1, 1000)
	for b.Loop() {
		e.Index++
		must(b, l.StoreLog(e))
	}
}

func TestEntriesThatWereNotSyncedMayBeLost(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	l, synced := createLog(t, dir), []*raft.Log{newEntry(2, 1, 100)}
	must(t, l.StoreLogs(synced))
	end := l.tail().end()
	must(t, l.Append([]*raft.Log{newEntry(3, 1, 100)}))
	must(t, l.Confirm())
	must(t, l.tail().file.Truncate(end))
	expect(t, openLog(t, dir), synced)
}
