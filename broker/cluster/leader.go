package cluster

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"qdrouter/broker/store"

	"github.com/hashicorp/raft"
)

// superviseLeadership runs an epoch (one run of the broker) whenever this member is the leader, and
// does the periodic Raft upkeep. It returns the next operation that needs Raft to be shut down, or
// false when the member is closing. The epoch has ended by then.
func (m *Member) superviseLeadership(node *raft.Raft) (next offlineOp, ok bool) {
	end := func() {}
	defer func() { end() }()
	promote := time.NewTicker(m.opt.ElectionTimeout / 2)
	defer promote.Stop()
	compared := time.Now()
	ledTerm := uint64(0) // the Raft term in which this member leads; 0 while it is not the leader
	for {
		leads := false
		select {
		case <-m.ctx.Done():
			return offlineOp{}, false
		case op := <-m.offlineOps:
			return op, true
		case leads = <-node.LeaderCh():
		case <-m.epochEnded:
			leads = node.State() == raft.Leader
		case <-promote.C:
			if m.hasOutdatedLease() {
				m.rejoinsBy.Store(new(time.Now().Add(m.elections.lease)))
				return restartNode(), true
			}
			if ledTerm == 0 {
				m.keptState.dropIfBefore(m.fsm.used.Load())
			}
			m.requestPromotion(node)
			m.transferIfDiskFull(node)
			m.snapshotPastDamage(node)
			if node.State() == raft.Leader && time.Since(compared) > m.opt.Compare {
				compared = time.Now()
				node.Apply(newEntry(entryDigest, 0, 0, 0), m.opt.ElectionTimeout)
			}
			continue
		}
		end()
		end = func() {}
		if leads {
			ledTerm, end = node.CurrentTerm(), m.startEpoch(node)
			continue
		}
		deposed := ledTerm != 0 && ledTerm != m.resignedTerm.Load()
		ledTerm = 0
		if deposed && m.noteDeposition() {
			return restartNode(), true
		}
	}
}

// startEpoch opens a new epoch (one run of the leader's broker) and calls Options.Lead in a
// goroutine. The returned function ends the epoch and waits for it.
func (m *Member) startEpoch(node *raft.Raft) (end func()) {
	ctx, cancel := context.WithCancel(m.ctx)
	done := make(chan struct{})
	go func() {
		defer close(done)
		if m.fsm.damageLevel() == damagedBeyondUse && len(m.peers()) > 1 {
			m.noteRefusedEpoch(node, m.handOverToAny(node, false))
			time.AfterFunc(m.opt.ElectionTimeout, m.recheckLeadership)
			return
		}
		m.returnLeadership(node)
		term := node.CurrentTerm()
		f := node.Apply(newEntry(entryOpenEpoch, 0, 0, 0), 0)
		if m.noteRefusedEpoch(node, f.Error()); f.Error() != nil { // another member was elected, or is about to be
			time.AfterFunc(m.opt.ElectionTimeout/4, m.recheckLeadership)
			return
		}
		previous, ok := f.Response().(mark)
		if !ok {
			m.fail(fmt.Errorf("%w: queues.db is newer than the Raft log", errInconsistentFiles)) // no effect if the store has already reported its own failure
			return
		}
		s := m.fsm.store.Load() // the store has now applied all entries of earlier epochs
		if err := s.Checkpoint(); err != nil {
			m.fail(err)
			return
		}
		m.opt.Logf("member %s is the leader", m.opt.Member)
		t := newTerm(m, s, node, f.Index(), func() {
			cancel()
			m.recheckLeadership()
		})
		t.previous, t.inherited = previous, m.keptState.begin(&previous, t.epoch, term)
		m.opt.Lead(ctx, t)
		m.keptState.end(cmp.Or(t.kept, t.inherited)) // if Lead opened no broker, the inherited value is kept
		m.opt.Logf("member %s is no longer the leader", m.opt.Member)
		if ctx.Err() == nil { // Lead returned by itself, so this member cannot run the broker
			m.handOverToAny(node, false)
			time.AfterFunc(m.opt.ElectionTimeout, m.recheckLeadership)
		}
	}()
	return func() {
		cancel()
		m.awaitEpochEnd(node, done)
	}
}

// awaitEpochEnd waits for done, which is closed when the leader's broker has shut down. Followers
// that answer heartbeats but store nothing would keep this member the leader, with its entries
// pending forever. Raft cannot be told to step down, so the member stops sending on its Raft
// connections if commits stall.
func (m *Member) awaitEpochEnd(node *raft.Raft, done <-chan struct{}) {
	defer m.muted.Store(false)
	var commits commitProgress
	for {
		select {
		case <-done:
			return
		case <-time.After(m.opt.ElectionTimeout / 4):
			m.muted.Store(commits.stalledFor(node) > 4*m.opt.ElectionTimeout)
		}
	}
}

// recheckLeadership makes superviseLeadership end the current epoch (run of the broker), and start
// a new one if this member is still the leader.
func (m *Member) recheckLeadership() { signal(m.epochEnded) }

// stepDownDamaged gives up leadership in the background if err is [store.ErrDamaged] and there are
// other members, and reports whether it does. It resyncs the member if the others form a quorum
// without it and have an intact store. Otherwise it only hands over, and opens its broker again if
// that fails.
func (m *Member) stepDownDamaged(node *raft.Raft, err error, level damageLevel) bool {
	if !errors.Is(err, store.ErrDamaged) || len(m.peers()) == 1 {
		return false
	}
	m.logThrottled("damage", "its store is damaged: %v", err)
	m.fsm.noteDamage(level)
	go func() {
		voters, intact := 0, false
		for _, s := range m.pollPeers() {
			if s.Votes && s.State != Failed {
				voters, intact = voters+1, intact || s.Damage == 0
			}
		}
		if voters > len(m.peers())/2 && intact {
			m.fail(errStoreDiffers)
		} else if m.handOverToAny(node, false) != nil {
			time.AfterFunc(m.opt.ElectionTimeout, m.recheckLeadership)
		}
	}()
	return true
}
