package broker_test

import (
	"encoding/binary"
	"maps"
	"math"
	"os"
	"path/filepath"
	"time"

	"qdrouter/amqp"
	"qdrouter/broker/cluster"
	"qdrouter/broker/queue"
	"qdrouter/broker/store"
)

// takeBackups takes one backup when the faults of a round begin, and one when they end.
func (s *checkerSite) takeBackups() (heal func()) {
	first, second := s.all[s.rand.IntN(3)], s.all[s.rand.IntN(3)]
	s.checkBackup(first)
	return func() { s.checkBackup(second) }
}

// checkBackup asks a member for a backup, and returns the ids in it, or nil if it failed, as it may during faults. A backup
// that succeeds must restore with the messages that the ledger requires.
func (s *checkerSite) checkBackup(at *machine) (restored map[uint64]bool) {
	dir := filepath.Join(s.dir, "restored")
	s.sh("rm -rf " + s.backupFile())
	defer os.RemoveAll(dir)
	before := s.ledger.fates()
	s.qdcluster(at, "--backup", s.backupFile())
	after := s.ledger.fates()
	if _, err := os.Stat(s.backupFile()); err != nil {
		return nil
	}
	s.restore(dir)
	restored = s.storedIDs(dir)
	for id, f := range before {
		if f.accepted && !after[id].taken && !restored[id] {
			s.t.Errorf("message %d was accepted before the backup and not consumed, and is not restored", id)
		}
		if f.settled && restored[id] {
			s.t.Errorf("message %d was settled before the backup, and is restored", id)
		}
	}
	return restored
}

func (s *checkerSite) backupFile() string { return filepath.Join(s.dir, "backup") }

func (s *checkerSite) restore(dir string) {
	_, _, err := store.Restore(s.backupFile(), dir)
	mustSucceed(s.t, err)
}

// awaitBackup is checkBackup for a healthy cluster, where only an election can delay it.
func (s *checkerSite) awaitBackup(at *machine) (restored map[uint64]bool) {
	s.await("a backup", func() bool {
		restored = s.checkBackup(at)
		return restored != nil
	})
	return restored
}

func (s *checkerSite) wipe(m *machine) {
	s.kill(m)
	s.sh("find " + m.dir + " -mindepth 1 -delete")
}

// restoreMember plays an operator who restores a backup into one member of a running cluster. The member must stay out
// until it starts with an empty directory.
func (s *checkerSite) restoreMember() (heal func()) {
	from, m := s.all[s.rand.IntN(3)], s.all[s.rand.IntN(3)]
	s.awaitBackup(from)
	s.each("restored alone", []*machine{m}, s.wipe)
	s.restore(m.dir)
	s.start(m)
	s.await("the restored member to be refused", func() bool { return s.state(m) == cluster.Failed })
	return func() {
		s.wipe(m)
		s.start(m)
	}
}

// restoreCluster destroys all disks, and seeds a new cluster from a backup. Every message in the backup must be delivered.
func (s *checkerSite) restoreCluster() (heal func()) {
	from, seed := s.all[s.rand.IntN(3)], s.all[s.rand.IntN(3)]
	s.drain()
	s.pauseFeatures() // the subscriptions are restored, and have no message that must arrive
	s.followUps = append(s.followUps, s.resumeFeatures)
	restored := s.awaitBackup(from)
	s.kill(s.all[3])
	s.each("destroyed", s.all[:3], s.wipe)
	s.restore(seed.dir)
	return func() {
		s.await("the clients to process what they have received", s.ledger.staysUnchanged)
		s.ledger.rewind(restored)
		s.each("started", s.all[:], s.start)
	}
}

// staysUnchanged reports whether no client records anything in the ledger for a second.
func (l *ledger) staysUnchanged() bool {
	before := l.fates()
	time.Sleep(time.Second)
	return maps.Equal(before, l.fates())
}

// rewind makes the ledger expect the restored messages, and no other message that was sent until now.
func (l *ledger) rewind(restored map[uint64]bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for id, f := range l.messages {
		f.taken = true
		l.messages[id] = f
	}
	for id := range restored {
		l.messages[id] = messageFate{accepted: true}
	}
	l.left = len(restored)
}

func (l *ledger) fates() map[uint64]messageFate {
	l.mu.Lock()
	defer l.mu.Unlock()
	return maps.Clone(l.messages)
}

// storedIDs returns the ledger ids of the messages in the queue q of a store.
func (s *checkerSite) storedIDs(dir string) map[uint64]bool {
	opened, err := store.Open(dir, store.Options{Memory: math.MaxInt64})
	mustSucceed(s.t, err)
	defer opened.Close()
	ids, names := map[uint64]bool{}, map[queue.ID]string{}
	mustSucceed(s.t, opened.Load(func(ops []queue.Op) error {
		for _, op := range ops {
			if op.Kind == queue.Declare {
				names[op.Queue] = op.Definition.Name
			} else if op.Kind == queue.Enqueue && names[op.Queue] == "q" {
				m, err := amqp.DecodeMessage(op.Message.Payload)
				if err != nil {
					return err
				}
				ids[binary.BigEndian.Uint64(m.Body.([]byte))] = true
			}
		}
		return nil
	}))
	return ids
}
