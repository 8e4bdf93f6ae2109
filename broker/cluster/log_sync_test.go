package cluster

import (
	"errors"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"
)

// QUEUE 13.2: a former leader confirms entries only in a later term.
func TestTermIsStoredAfterTheEntries(t *testing.T) {
	t.Parallel()
	for name, result := range map[string]error{"synced": nil, "failed": syscall.EIO} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				m, disk := openMember(t, t.TempDir()), make(chan error)
				m.opt.SyncFault = func() error { return <-disk }
				segments := m.segments.Load()
				log := &guardedLog{Log: segments, m: m, syncer: newLogSyncer(func() error { return m.syncEntries(segments) })}
				noError(t, errors.Join(segments.Append([]*raft.Log{{Index: 2, Term: 1}}), log.syncer.add(2, 2, true)))
				synctest.Wait()
				m.opt.SyncFault = nil
				go log.SetUint64([]byte(keyCurrentTerm), 2)
				isStored := func() bool {
					synctest.Wait()
					term, _ := segments.GetUint64([]byte(keyCurrentTerm))
					return term == 2
				}
				if isStored() {
					t.Error("the term was stored before the entry")
				}
				disk <- result
				if isStored() != (result == nil) || m.logDamaged.Load() != (result != nil) || !errors.Is(log.syncer.await(2), result) {
					t.Errorf("stored: %t, silenced: %t, answers get %v", isStored(), m.logDamaged.Load(), log.syncer.await(2))
				}
			})
		})
	}
}

func TestSyncCoversOnlyWhatWasWrittenBeforeIt(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		began, s := time.Now(), newLogSyncer(func() error { time.Sleep(time.Second); return nil })
		for index := range uint64(3) {
			noError(t, s.add(10+index, 10+index, true))
			synctest.Wait()
		}
		expect := func(index uint64, seconds time.Duration) {
			if err := s.await(index); err != nil || time.Since(began) != seconds*time.Second {
				t.Errorf("entry %d: %v after %v, want %d s", index, err, time.Since(began), seconds)
			}
		}
		expect(9, 0)
		expect(10, 1)
		expect(11, 2)
		expect(12, 2)
		noError(t, s.add(5, 5, true)) // after a truncation
		expect(5, 3)
		expect(12, 3)
	})
}
