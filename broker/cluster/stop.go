package cluster

import (
	"cmp"
	"crypto/rand"
	"errors"
	"fmt"
	"slices"
	"time"

	"qdrouter/internal/files/diskio"

	"github.com/hashicorp/raft"
)

// markStopped checkpoints the store and puts the member into the state Stopped. If the checkpoint
// fails with an error that is not temporary, the error is returned and becomes the member's
// failure. For a member that has already failed, markStopped only prevents it from resuming by
// itself. Raft must not be running.
func (m *Member) markStopped() error {
	if failed := m.failure(); failed != nil {
		if mayResume(failed) {
			m.replaceFailure(errStopped)
		}
		return nil
	}
	err := m.fsm.store.Load().Checkpoint()
	stopped := errStopped
	if m.shutdownID() != "" {
		stopped = fmt.Errorf("%w, and its store is clean", errStopped)
	}
	if diskio.IsTemporary(err) {
		m.replaceFailure(errStopped) // the Raft log still has the entries that the store lacks
		return nil
	}
	m.replaceFailure(cmp.Or(err, stopped))
	return err
}

// stopAllTimeout is how long a leader that stops the cluster waits for lagging followers.
const stopAllTimeout = 3 * time.Second

// stopFollowers commits a final entry with a new shutdown id, and waits up to stopAllTimeout for
// the followers to apply it. It then asks them to stop on behalf of user, even if the commit
// failed.
func (m *Member) stopFollowers(node *raft.Raft, user string) {
	if f := node.Apply(append(newEntry(entryDigest, 0, 0, 0), rand.Text()...), enqueueTimeout); m.awaitCommit(f) == nil {
		behind := func(s *Status) bool {
			return s.Logged && !slices.ContainsFunc(s.Notes, func(n storeDigest) bool { return n.Index == f.Index() })
		}
		for end := time.Now().Add(stopAllTimeout); slices.ContainsFunc(m.pollPeers(), behind) && time.Now().Before(end); {
			time.Sleep(20 * time.Millisecond)
		}
	}
	m.As(user).stopOthers(m.peers())
}

// errStopped is the failure of a member that an operator has stopped.
var errStopped = errors.New("it was stopped")

// stopSelf shuts Raft down and marks this member as stopped (see markStopped). A leader whose
// handover fails stays in service. requestedBy is only logged.
func (m *Member) stopSelf(requestedBy string) error {
	if m.failure() == nil {
		m.opt.Logf("member %s: stopping, requested by %s", m.opt.Member, requestedBy)
	}
	finish, err := m.prepareTransfer()
	node := m.raft.Load()
	stays := err != nil && node != nil && node.State() == raft.Leader
	if finish(stays); stays {
		err = fmt.Errorf("member %s was not stopped, because %w", m.opt.Member, err)
		m.opt.Logf("%v", err)
		return err
	}
	return m.submitOffline(offlineOp{do: m.markStopped})
}
