package cluster

import (
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"time"

	"github.com/hashicorp/raft"
)

// askLeader sends a request to each member in turn, starting with the presumed leader, until the
// leader has answered. It returns nil if the request succeeded, and otherwise the leader's refusal
// or, without one, the last refusal by another member.
func (m *Member) askLeader(h hello) error {
	err := errors.New("no member answers")
	leader, peers := m.Status().Leader, slices.Clone(m.peers())
	for _, s := range m.Others() { // the leader may have joined after the configuration was written
		if s.LeaderAt != "" && !slices.ContainsFunc(peers, func(p Peer) bool { return p.ID == s.Leader }) {
			peers = append(peers, Peer{s.Leader, s.LeaderAt})
		}
	}
	if i := slices.IndexFunc(peers, func(p Peer) bool { return p.ID == leader }); i > 0 {
		peers[0], peers[i] = peers[i], peers[0] // a member that is down may take long to time out
	}
	for _, p := range peers {
		if p.ID == m.opt.Member && m.raft.Load() == nil {
			continue
		}
		if _, e := m.callPeer(m.ctx, p, h); e == nil {
			return nil
		} else if r, said := e.(refusal); said && r.fromLeader {
			return e // the other members would only answer that they are not the leader
		} else if said {
			err = e
		} else if (p.ID == leader || leader == "") && m.isStillWorking(p, e) {
			return fmt.Errorf("member %s %w", p.ID, errUnfinished)
		}
	}
	return err
}

var errUnfinished = fmt.Errorf("has not finished within %v, and continues: its log has the result", handshakeTimeout)

// isStillWorking reports whether a request has failed only because a member that is alive needs
// more time for it.
func (m *Member) isStillWorking(p Peer, failure error) bool {
	if !errors.Is(failure, os.ErrDeadlineExceeded) {
		return false
	}
	_, err := m.statusOf(p)
	return err == nil
}

// A leaderCommand is a request that only the leader can execute.
type leaderCommand struct {
	want        string
	id          raft.ServerID // the member that the command applies to
	address     raft.ServerAddress
	user        string
	requestedBy string // member, user and network address, for the log
}

// executeCommand carries out a command, and logs each change of membership or leadership.
func (m *Member) executeCommand(node *raft.Raft, c leaderCommand) error {
	if node.State() != raft.Leader {
		if _, leader := node.LeaderWithID(); leader != "" {
			return fmt.Errorf("member %s is not the leader; the leader is %s", m.opt.Member, leader)
		}
		return fmt.Errorf("member %s knows of no leader", m.opt.Member)
	}
	id, address := c.id, c.address
	listed := slices.ContainsFunc(raftServers(node), func(s raft.Server) bool { return s.ID == id })
	var f raft.Future
	var change string
	switch c.want {
	case wantJoin:
		if err := m.checkAddress(id, address); err != nil {
			return err
		}
		// A joining member has lost its data, so it must not keep its vote. It is demoted rather
		// than removed, because after a removal Raft would send it a second snapshot in parallel.
		if isVoter(node, id) {
			if err := m.awaitCommit(node.DemoteVoter(id, 0, enqueueTimeout)); err != nil {
				return err
			}
		}
		f, change = node.AddNonvoter(id, address, 0, enqueueTimeout), fmt.Sprintf("adding member %s at %s without a vote", id, address)
	case wantAdd:
		return m.inviteMember(node, string(id), string(address), c.user)
	case wantPromote:
		if !listed {
			return fmt.Errorf("member %s was removed", id)
		}
		f, change = node.AddVoter(id, address, 0, enqueueTimeout), fmt.Sprintf("giving member %s a vote", id)
	case wantRemove:
		if !listed {
			return fmt.Errorf("%s is not a member, so nothing was removed", id)
		}
		if err := m.checkQuorumWithout(node, id); err != nil {
			return err
		}
		if string(id) == m.opt.Member {
			finish, err := m.prepareTransfer()
			defer func() { finish(isVoter(node, id)) }()
			if err != nil {
				return fmt.Errorf("nothing was removed, because %w", err)
			}
		}
		f, change = node.RemoveServer(id, 0, enqueueTimeout), fmt.Sprintf("removing member %s", id)
	case wantStopAll:
		m.opt.Logf("member %s: stopping all members, requested by %s", m.opt.Member, c.requestedBy)
		m.prepareStop()
		return m.submitOffline(offlineOp{beforeStop: func(node *raft.Raft) { m.stopFollowers(node, c.user) }, do: m.markStopped})
	case wantTransfer:
		return m.transferLeadership(node, c)
	case wantStay:
		m.chosenTerm.Store(node.CurrentTerm())
		return nil
	default:
		return fmt.Errorf("member %s does not know the request %q", m.opt.Member, c.want)
	}
	return m.logResult(c, change, m.awaitCommit(f))
}

// logResult logs whether a change of membership or leadership succeeded, and returns err.
func (m *Member) logResult(c leaderCommand, change string, err error) error {
	result := "done"
	if err != nil { // a failed change is logged too, because it may still take effect
		result = err.Error()
	}
	m.opt.Logf("member %s: %s, requested by %s: %s", m.opt.Member, change, c.requestedBy, result)
	return err
}

func (m *Member) transferLeadership(node *raft.Raft, c leaderCommand) error {
	if string(c.id) == m.opt.Member {
		return nil
	}
	change := fmt.Sprintf("transferring leadership to member %s", c.id)
	if err := m.checkSuccessor(node, c.id); err != nil {
		return m.logResult(c, change, err)
	}
	if m.transferring.Swap(true) {
		return errors.New("another transfer of the leadership is in progress")
	}
	defer m.transferring.Store(false)
	finish, err := m.prepareTransfer()
	if err != nil {
		finish(node.State() == raft.Leader)
		return m.logResult(c, change, fmt.Errorf("the transfer is cancelled, because %w", err))
	}
	err = m.handOver(node, c.id)
	stays := m.staysLeader(node)
	finish(stays)
	if stays {
		m.resignedTerm.Store(0)
	} else {
		err = nil // the requester finds out who has won
	}
	return m.logResult(c, change, err)
}

// prepareTransfer lets the owner prepare for this member to give up the leadership, by calling
// Options.BeforeTransfer if that is set. The caller must then call finish with whether the member
// is still the leader.
func (m *Member) prepareTransfer() (finish func(leads bool), err error) {
	if m.opt.BeforeTransfer == nil {
		return func(bool) {}, nil
	}
	return m.opt.BeforeTransfer()
}

// staysLeader reports whether this member is still the leader after a transfer. A slow target
// starts its election after Raft has given up, so a leader waits for a commit, which takes as long
// as the followers' disks do, and then for an election timeout.
func (m *Member) staysLeader(node *raft.Raft) bool {
	leadsUntil := func(limit time.Duration, done func() bool) {
		for end := time.Now().Add(limit); node.State() == raft.Leader && time.Now().Before(end) && !done(); {
			time.Sleep(10 * time.Millisecond)
		}
	}
	// Raft refuses a barrier until it has given up the transfer completely.
	leadsUntil(lateElectionLimit, func() bool { return m.awaitCommit(node.Barrier(enqueueTimeout)) == nil })
	leadsUntil(m.opt.ElectionTimeout, func() bool { return false })
	return node.State() == raft.Leader
}

// lateElectionLimit is how long staysLeader waits for a commit after a transfer. It is twice the
// default of Options.Watchdog, after which a member treats its disk as hung.
const lateElectionLimit = 10 * time.Second

// prepareStop lets the owner prepare for this member to stop, by calling Options.BeforeTransfer.
// Unlike for a transfer of the leadership, an error cancels nothing.
func (m *Member) prepareStop() {
	finish, _ := m.prepareTransfer()
	finish(false)
}

// Timeouts for a command to enter the Raft log, and then to commit. The requester waits for
// handshakeTimeout.
const (
	enqueueTimeout = 2 * time.Second
	commitTimeout  = 4 * time.Second
)

// awaitCommit waits for a Raft future, for at most commitTimeout. Raft alone would wait as long as
// followers answer without storing anything, and forever if it is shut down meanwhile.
func (m *Member) awaitCommit(f raft.Future) error {
	done := make(chan error, 1)
	go func() { done <- f.Error() }()
	select {
	case err := <-done:
		if err == raft.ErrEnqueueTimeout {
			return errors.New("nothing was changed, because no majority has stored the earlier entries: check the members and their disks")
		}
		return err
	case <-time.After(commitTimeout):
		return errors.New("no majority has stored this change yet, but it may take effect later: check the members and their disks")
	case <-m.netCtx.Done():
		return context.Canceled
	}
}
