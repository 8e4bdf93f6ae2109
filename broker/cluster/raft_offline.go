package cluster

import (
	"context"
	"errors"

	"github.com/hashicorp/raft"
)

// An offlineOp is an operation that runs while this member's Raft node is shut down.
type offlineOp struct {
	beforeStop func(*raft.Raft) // if not nil, runs just before the shutdown, in place of a leadership transfer
	do         func() error
	done       chan error
}

// runOffline shuts this member's Raft node down, calls do, and restarts the node. It returns the
// errors of those steps.
func (m *Member) runOffline(do func() error) error { return m.submitOffline(offlineOp{do: do}) }

// submitOffline passes op to the main loop and waits for the result. It returns context.Canceled if
// the member is closed first.
func (m *Member) submitOffline(op offlineOp) error {
	op.done = make(chan error, 1)
	select {
	case m.offlineOps <- op:
	case <-m.ctx.Done():
		return context.Canceled
	}
	select {
	case err := <-op.done:
		return err
	case <-m.ctx.Done():
		return context.Canceled
	}
}

// executeOffline shuts Raft down, runs op, and restarts Raft unless the member has failed or was
// stopped. A leader first tries to transfer leadership, unless op has a beforeStop. The result is
// sent to op.done.
func (m *Member) executeOffline(op offlineOp) {
	if node := m.raft.Load(); node != nil {
		if op.beforeStop != nil {
			op.beforeStop(node)
		} else {
			m.handOverToAny(node, true) // best effort: there may be no successor
		}
	}
	err := m.stopRaft()
	if err == nil {
		err = op.do()
	}
	if failed := m.resumeRaft(); failed != nil {
		m.fail(failed)
		err = errors.Join(err, failed)
	}
	op.done <- err
}

// restartNode returns the operation that only replaces the Raft node, without a transfer of the
// leadership.
func restartNode() offlineOp {
	return offlineOp{beforeStop: func(*raft.Raft) {}, do: func() error { return nil }, done: make(chan error, 1)}
}
