package txn

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"qdrouter/amqp"
	"qdrouter/internal/queuelink"
)

// A discharge ends a transaction at its brokers (QUEUE 5.5). The core owns it. The primary branch
// decides the result. Any other branch has only temporary nodes: it is prepared first, and then
// follows that result (QUEUE 8.4).
type discharge struct {
	t          *Transaction
	state      dischargeState
	wasDelayed bool
	lastTry    bool // no work is in transit, so the broker may not postpone the next commit as too early

	primary  *branch     // the work at the broker whose commit decides the result; nil if no broker has work
	others   []*branch   // the unfinished work at other brokers, which follows the primary broker's result
	prepared int         // how many branches in others are prepared
	result   *amqp.Error // from dischargeFollowing on, why the primary branch did not commit, or nil

	since                 queuelink.Position // the position in the broker's commit journal before the commit
	control               *Control           // the link on which an answer is awaited
	asked                 []queuelink.Host   // brokers whose journal does not have the answer
	stopRetry, stopExpiry func()             // each cancels its timer; nil if the timer has not been started
}

type dischargeState uint8

const (
	dischargeCollecting dischargeState = iota // waits for work that has no link to its broker yet
	dischargeWaiting                          // waits for its links to attach; no answer is awaited
	dischargePreparing                        // a prepare is sent for others[prepared]
	dischargeAborting                         // the abort is sent
	dischargeCommitting                       // the commit is sent
	dischargeResolving                        // the answer to the commit was lost
	dischargeFollowing                        // the result is known, and sent for others[0]
	dischargeDone
)

const (
	// resolveTimeout is how long the router looks for a broker that knows the result of a commit.
	resolveTimeout = 30 * time.Second
	resolveRetry   = 50 * time.Millisecond
)

// Discharge commits or rolls back a transaction that Seal has closed to new work, and ends with
// Host.Done. A veto other than "" fails it. It runs in the core.
func (t *Transaction) Discharge(veto string) {
	d := &discharge{t: t}
	t.client.discharges[d] = struct{}{}
	if veto != "" {
		d.fail(false, "%s", veto)
	}
	d.advance()
}

// reportWait tells the router that the commit or rollback is blocked in its present state.
func (d *discharge) reportWait() {
	state := d.state
	d.t.router.Waiting(func() bool { return d.state == state })
}

// isDelayed reports whether work still waits in the router. The broker would give up a commit whose
// work is late.
func (d *discharge) isDelayed() bool {
	if !d.t.router.Delay(d.advance) {
		return false
	}
	if !d.wasDelayed {
		d.wasDelayed = true
		d.reportWait()
	}
	return true
}

// collect waits for the work that an outage has delayed, for at most resolveTimeout, and then
// chooses the broker whose commit decides the result (the primary branch).
func (d *discharge) collect() {
	t := d.t
	t.client.mu.Lock()
	awaits := t.Awaits()
	t.client.mu.Unlock()
	if awaits && t.failure == nil && !d.t.RollingBack() {
		if d.stopExpiry == nil {
			d.reportWait()
			d.stopExpiry = d.t.router.After(resolveTimeout, func() {
				d.fail(true, "a queue of the transaction has been unavailable or full for %v", resolveTimeout)
				d.advance()
			})
		}
		return
	}
	if d.stopExpiry != nil {
		d.stopExpiry()
	}
	d.state = dischargeWaiting
	if len(t.branches) > 0 {
		d.primary = cmp.Or(t.branchAt(t.host), t.branches[0])
	}
	for _, branch := range t.branches {
		if branch != d.primary {
			d.others = append(d.others, branch)
		}
	}
}

// advance sends the next command: an abort, a prepare or the commit once the transaction's links
// are attached, or a query after a lost answer. It finishes the discharge at once if the
// transaction has no broker or its primary broker is unreachable.
func (d *discharge) advance() {
	if d.state == dischargeCollecting {
		d.collect()
	}
	if d.state == dischargeResolving {
		d.resolve()
	}
	if d.state != dischargeWaiting {
		return
	}
	t := d.t
	if d.primary == nil {
		d.finish(t.failure)
		return
	}
	attaching := d.checkLinks()
	switch control := d.t.client.controls[d.primary.host]; {
	case control == nil:
		d.finish(t.failure)
	case d.isDelayed():
	case d.t.RollingBack() || t.failure != nil:
		d.state = dischargeAborting
		d.send(queuelink.Abort, d.primary)
	case attaching:
	case d.prepared < len(d.others):
		d.state = dischargePreparing
		d.send(queuelink.Prepare, d.others[d.prepared])
	default:
		d.state, d.since = dischargeCommitting, control.position
		d.send(queuelink.Commit, d.primary)
	}
}

// checkLinks attaches the link for commands to each of the transaction's brokers, and reports
// whether one of them, or a link that carried work, is still attaching. It marks the transaction as
// rolled back if a broker is unreachable or such a link has failed.
func (d *discharge) checkLinks() (attaching bool) {
	for _, branch := range d.t.branches {
		control := d.t.control(branch.host)
		if control == nil {
			d.fail(true, "%v is unreachable", branch.host)
			continue
		}
		attaching = attaching || !control.up
		for _, path := range branch.paths {
			pending, failure := path.Status()
			if failure != nil {
				d.fail(queuelink.IsOutage(failure), "the link to the queue %q ended during the transaction: %s", path.Queue(), failure.Description)
			}
			attaching = attaching || pending
		}
	}
	return attaching
}

// send sends a command to one of the transaction's brokers, whose control link must exist.
func (d *discharge) send(op queuelink.Op, branch *branch) {
	command := queuelink.Command{Op: op, ID: d.t.id, Work: branch.work, Early: !d.lastTry}
	if op == queuelink.Abort {
		d.t.client.mu.Lock()
		command.Interrupted = d.t.Interrupted()
		d.t.client.mu.Unlock()
	}
	d.t.client.controls[branch.host].send(d, &command)
}

// fail records why the transaction cannot commit, unless it already has a reason.
func (d *discharge) fail(outage bool, format string, args ...any) {
	d.t.client.mu.Lock()
	defer d.t.client.mu.Unlock()
	if outage {
		d.t.Excuse()
	}
	d.t.fail(format, args...)
}

// handleAnswer finishes the discharge if the broker's answer decides it. Otherwise it schedules a
// query for the result of the commit, which is reported as in doubt after resolveTimeout. state is
// nil if the control link was lost.
func (d *discharge) handleAnswer(from *Control, state amqp.Raw) {
	if d.control != from { // the answer has arrived after resolveTimeout
		return
	}
	d.control = nil
	code, _ := amqp.StateCode(state)
	refusal, _ := amqp.DecodeRejected(state)
	switch {
	case refusal != nil && refusal.Condition == queuelink.TooEarly && (d.state == dischargePreparing || d.state == dischargeCommitting):
		d.state, d.lastTry, d.wasDelayed = dischargeWaiting, !d.t.router.InTransit(), false
		d.prepared = 0 // a prepared branch may have lost its control link since
		d.advance()
	case d.state == dischargePreparing:
		if code != amqp.CodeAccepted {
			d.fail(false, "%s", cmp.Or(refusal, queuelink.ErrLinkLost).Description)
		}
		d.state, d.prepared = dischargeWaiting, d.prepared+1
		d.advance()
	case d.state == dischargeFollowing:
		if code != amqp.CodeDeclared {
			d.logLostBranch(cmp.Or(refusal, queuelink.ErrLinkLost))
		}
		d.others = d.others[1:]
		d.endOthers()
	case d.state == dischargeAborting: // a broker that has lost the control link rolls back too
		d.finish(d.t.failure)
	case code == amqp.CodeDeclared:
		from.position = queuelink.ParseDeclared(state)
		d.finish(nil)
	case refusal != nil && refusal.Condition == queuelink.Rollback:
		d.finish(refusal)
	case refusal != nil && refusal.Condition == queuelink.InDoubt && from.host == d.primary.host:
		d.finish(inDoubt(refusal.Description))
	default:
		if refusal != nil && refusal.Condition == queuelink.InDoubt {
			d.asked = append(d.asked, from.host)
		}
		if d.state == dischargeCommitting {
			d.state = dischargeResolving
			d.reportWait()
			d.stopExpiry = d.t.router.After(resolveTimeout, func() {
				d.finish(inDoubt(fmt.Sprintf("the link to %v was lost, and no broker has answered for it within %v", d.primary.host, resolveTimeout)))
			})
		}
		d.resolveLater()
	}
}

// inDoubt returns the error for a commit whose result is unknown.
func inDoubt(reason string) *amqp.Error {
	return &amqp.Error{Condition: queuelink.InDoubt, Description: "the commit may or may not have taken effect: " + reason}
}

// resolveLater calls advance again after resolveRetry.
func (d *discharge) resolveLater() {
	d.stopRetry = d.t.router.After(resolveRetry, func() {
		d.stopRetry = nil
		d.advance()
	})
}

// resolve asks the broker, or one that has taken over its queue, whether the commit has taken
// effect. If none can be asked, it tries again later. It does nothing while an answer or a retry is
// pending.
func (d *discharge) resolve() {
	if d.control != nil || d.stopRetry != nil {
		return
	}
	for _, host := range append([]queuelink.Host{d.primary.host}, d.t.router.HostsOf(d.primary.queue)...) {
		if slices.Contains(d.asked, host) {
			continue
		}
		if control := d.t.control(host); control != nil {
			control.send(d, &queuelink.Command{Op: queuelink.Resolve, ID: d.t.id, Work: d.primary.work, Since: d.since})
			return
		}
	}
	d.resolveLater()
}

// finish records the result at the deciding broker, stops the timers, and ends the transaction
// alike at the other brokers. err is why the transaction did not commit, or nil.
func (d *discharge) finish(err *amqp.Error) {
	d.state, d.result, d.control = dischargeFollowing, err, nil
	for _, stop := range []func(){d.stopRetry, d.stopExpiry} {
		if stop != nil {
			stop()
		}
	}
	d.endOthers()
}

// committed reports whether the broker that decides the transaction has committed. Its result must
// be known.
func (d *discharge) committed() bool { return d.result == nil && !d.t.RollingBack() }

// endOthers commits or aborts the transaction at the next broker that follows the deciding broker's
// result, or completes the discharge if none is left. A broker that is unreachable rolls back by
// itself.
func (d *discharge) endOthers() {
	op := queuelink.Abort
	if d.committed() {
		op = queuelink.Commit
	}
	for ; len(d.others) > 0; d.others = d.others[1:] {
		if d.t.control(d.others[0].host) != nil {
			d.send(op, d.others[0])
			return
		}
		d.logLostBranch(queuelink.ErrNoRoute)
	}
	d.complete()
}

// logLostBranch logs why the broker of others[0] has not committed, if the deciding broker has. The
// client is not told: it would repeat work that has taken effect.
func (d *discharge) logLostBranch(why *amqp.Error) {
	if branch := d.others[0]; d.committed() {
		d.t.router.Warnf("A transaction has committed at %v, but its work on the temporary queue or topic %q may be lost: %s",
			d.primary.host, branch.queue, why.Description)
	}
}

// complete forgets the transaction, reports its result, and closes unused control links.
func (d *discharge) complete() {
	d.state = dischargeDone
	c := d.t.client
	c.mu.Lock()
	delete(c.open, d.t.id)
	c.mu.Unlock()
	delete(c.discharges, d)
	d.t.router.Done(d.committed(), d.result)
	c.closeControlsIfUnused()
}
