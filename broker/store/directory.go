package store

import (
	"bytes"
	"crypto/rand"
	"encoding/binary"
	"errors"
	"fmt"
	"os"
	"path/filepath"

	"qdrouter/internal/files/diskio"

	"go.etcd.io/bbolt"
)

const (
	fileName      = "queues.db"
	watermarkName = "confirmed"
)

var journalNames = [2]string{"journal.0", "journal.1"}

// keyState in the meta bucket says whether the store was closed cleanly. It holds the file's random
// id (salt) and then one of the states below. Release 0.1.0 neither writes nor removes it, so it
// counts only while the salt is the same.
var keyState = []byte("state")

// A runState says whether the journals may hold commits that the file lacks.
type runState byte

const (
	stateUnknown runState = 0
	stateOpen    runState = 'o' // the journals may hold commits that the file lacks; neither journal is empty
	stateClosed  runState = 'c'
)

// Exists reports whether dir holds a store or a part of one. [Open] creates a new store if it does
// not.
func Exists(dir string) bool {
	return fileLength(filepath.Join(dir, fileName)) > 0 || len(missingJournals(dir)) < len(journalNames)
}

// fileLength returns the length of a file, or -1 if it does not exist.
func fileLength(path string) int64 {
	info, err := os.Stat(path)
	if err != nil {
		return -1
	}
	return info.Size()
}

func missingJournals(dir string) (names []string) {
	for _, name := range journalNames {
		if fileLength(filepath.Join(dir, name)) < 0 {
			names = append(names, name)
		}
	}
	return names
}

// refuseVanishedFile returns an error if dir has journals but no file. The file is always created
// first.
func refuseVanishedFile(dir string) error {
	n := fileLength(filepath.Join(dir, fileName))
	if n > 0 || !Exists(dir) {
		return nil
	}
	what := "missing"
	if n == 0 {
		what = "empty"
	}
	return damagedErrorf("%s: queues.db is %s, but the journals of a store exist. Put queues.db back or restore a backup; "+
		"to start with empty queues, move journal.0 and journal.1 out of the directory", dir, what)
}

// readIdentity reads the file's random id (salt), and whether it was closed cleanly, from the meta
// bucket.
func (c *committer) readIdentity(meta *bbolt.Bucket) {
	salt := meta.Get(keySalt)
	c.salted = len(salt) == 8
	if !c.salted {
		return
	}
	c.salt = binary.BigEndian.Uint64(salt)
	if state, ok := bytes.CutPrefix(meta.Get(keyState), salt); ok && len(state) == 1 {
		c.state = runState(state[0])
	}
}

// openJournals opens the journals, and refuses those that do not belong to the file. A file without
// a random id (salt) is new or an installed snapshot, so the contents of the journals are
// discarded.
func (c *committer) openJournals() (err error) {
	s := c.store
	missing := missingJournals(s.dir)
	if len(missing) > 0 && c.state == stateOpen {
		return damagedErrorf("%s: %s is missing, and the store was not closed cleanly, so the last accepted messages may be only there. "+
			"Put the journals back or restore a backup; to accept the loss, create journal.0 and journal.1 as empty files", s.dir, missing[0])
	}
	if len(missing) > 0 && c.salted && c.state == stateUnknown {
		s.logIncident("%s: %s is missing; unless the store was closed cleanly, the last accepted messages are lost", s.dir, missing[0])
	}
	if len(missing) > 0 { // the file's name must be durable first; see refuseVanishedFile
		if err := diskio.Sync(s.dirFile); err != nil {
			return err
		}
	}
	for i, j := range []**journal{&s.current, &s.other} {
		if *j, err = openJournal(filepath.Join(s.dir, journalNames[i])); err != nil {
			return err
		}
		if err := c.checkJournal(*j); err != nil {
			return err
		}
	}
	if len(missing) > 0 {
		return diskio.Sync(s.dirFile)
	}
	return nil
}

// checkJournal returns an error if j belongs to another store. If the file has no random id (salt)
// yet, it instead discards the contents of j.
func (c *committer) checkJournal(j *journal) error {
	s := c.store
	if !c.salted {
		return j.clear()
	}
	if j.size == 0 && c.state == stateOpen {
		s.logIncident("%s is empty although the store was not closed cleanly; the last accepted messages may be lost", j.file.Name())
	}
	// Release 0.1.0 leaves old commits in the journals of a cluster member that has installed a
	// copy.
	if salt, ok := j.firstSalt(); ok && salt != c.salt && (c.state != stateUnknown || s.mark == nil) {
		return damagedErrorf("%s belongs to another store than queues.db. Use the files of one store and one moment, or restore a backup; "+
			"to continue with queues.db alone, replace journal.0 and journal.1 with empty files", j.file.Name())
	}
	return nil
}

// refuseOutdatedFile returns an error if commits are missing between the last one in queues.db and
// the first one in the journals, which means that queues.db is older than the journals. commits are
// those of one journal.
func (c *committer) refuseOutdatedFile(commits []commit) error {
	if len(commits) == 0 || commits[0].at != commitHeaderSize || commits[0].number == c.number+1 {
		return nil
	}
	return damagedErrorf("%s: queues.db ends at commit %d, but the journals begin at commit %d. Use the files of one moment, or restore a backup; "+
		"to continue with queues.db alone, replace journal.0 and journal.1 with empty files", c.store.dir, c.number, commits[0].number)
}

// markOpen records in queues.db that the store is open, so that the next start can detect a crash.
// It also clears journals of another store, gives an empty journal one byte, and chooses a random
// id (salt) if the file has none. It must come after the replay, when the journals hold nothing
// that is needed.
func (c *committer) markOpen() error {
	for _, j := range []*journal{c.store.current, c.store.other} {
		if salt, ok := j.firstSalt(); ok && salt != c.salt {
			if err := j.clear(); err != nil {
				return err
			}
		}
		if j.size == 0 {
			if err := errors.Join(j.file.Truncate(1), j.sync()); err != nil {
				return err
			}
			j.size = 1
		}
	}
	if !c.salted {
		var salt [8]byte
		rand.Read(salt[:])
		c.salt = binary.BigEndian.Uint64(salt[:])
	}
	return c.putState(stateOpen)
}

func (c *committer) putState(state runState) error {
	salt := binary.BigEndian.AppendUint64(nil, c.salt)
	err := c.store.file.update(func(tx *writeTx) error {
		meta := tx.Bucket(bucketMeta)
		return errors.Join(meta.Put(keySalt, salt), meta.Put(keyState, append(salt, byte(state))))
	})
	if err != nil {
		return fmt.Errorf("%s: %w", c.store.file.path, err)
	}
	return nil
}
