package router

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"time"

	"qdrouter/amqp"
	"qdrouter/internal/queuelink"
)

// A discharge ends a transaction at its brokers (QUEUE 5.5). The core owns it. The primary branch decides the result. Any other
// branch has only temporary nodes: it is prepared first, and then follows that result (QUEUE 8.4).
type discharge struct {
	coordinator *coordinator
	t           *transaction
	request     *coordinatorRequest // nil if the client has detached
	rollback    bool                // the client asked for a rollback
	state       dischargeState

	primary  *txnBranch   // nil if the transaction has touched no broker
	others   []*txnBranch // the other branches that have not ended yet
	prepared int          // how many of them are prepared
	result   *amqp.Error  // from dischargeFollowing on, why the primary branch did not commit, or nil

	since    queuelink.Position // of the broker's journal before the commit
	control  *controlLink       // the link on which an answer is awaited
	asked    []queuelink.Host   // brokers whose journal does not have the answer
	retry    *Timer
	expiry   *Timer
	rateWait rateWait
}

type dischargeState uint8

const (
	dischargeCollecting dischargeState = iota // waits for work that has no broker link yet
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

// attachControlLink attaches the control link to a broker that a transaction has touched, unless it is being discharged. It fails
// the transaction if the broker is unreachable. The broker rolls the transaction back when that link is lost.
func (r *core) attachControlLink(c *Conn, t *transaction, host queuelink.Host) {
	c.lock()
	discharging := t.discharging
	c.unlock()
	if !discharging && t.coordinator.controlLink(host) == nil {
		c.lock()
		t.interrupted = true
		t.fail("%v is unreachable", host)
		c.unlock()
	}
}

// resumeCommits continues the discharges of a connection after one of its links has attached or failed.
func (r *core) resumeCommits(c *Conn) {
	s := c.lock()
	all := s.transactions
	s.unlock()
	if all != nil {
		for _, d := range slices.Collect(maps.Keys(all.discharges)) {
			d.advance()
		}
	}
}

// startDischarge starts to commit t, or with fail to roll it back. A transaction that has failed is rolled back too. request is
// answered when the discharge ends; it is nil if the client has detached.
func (x *coordinator) startDischarge(t *transaction, request *coordinatorRequest, fail bool) {
	d := &discharge{coordinator: x, t: t, request: request, rollback: fail}
	if t.rollingBack = fail; fail {
		c := x.conn.lock()
		if t.awaited > 0 {
			c.resendPassed()
		}
		c.unlock()
	}
	x.transactions.discharges[d] = struct{}{}
	if t.failure == nil {
		t.failure = t.checkDeferred()
	}
	d.advance()
}

// collect waits for the work that an outage has delayed, for at most resolveTimeout, and then chooses the primary branch.
func (d *discharge) collect() {
	t := d.t
	if t.awaited > 0 && t.failure == nil && !d.rollback {
		if d.expiry == nil {
			d.reportWait(d.state)
			d.expiry = d.coordinator.r.after(resolveTimeout, func() {
				d.markInterrupted()
				d.markRolledBack("a queue of the transaction has been unavailable for %v", resolveTimeout)
				d.advance()
			})
		}
		return
	}
	if d.expiry != nil {
		d.expiry.Stop()
	}
	if d.state = dischargeWaiting; len(t.branches) > 0 {
		d.primary = cmp.Or(t.branchAt(t.host), t.branches[0])
	}
	for _, branch := range t.branches {
		if branch != d.primary {
			d.others = append(d.others, branch)
		}
	}
}

// advance sends the next command: an abort, a prepare or the commit once the transaction's links are attached, or a query after a
// lost answer. It finishes the discharge at once if the transaction has no broker or its primary broker is unreachable.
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
	switch control := d.coordinator.transactions.controls[d.primary.host]; {
	case control == nil:
		d.finish(t.failure)
	case d.awaitRateLimit():
	case d.rollback || t.failure != nil:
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

// checkLinks attaches the control links of all branches, and reports whether one of them, or a link that carried work, is still
// attaching. It marks the transaction as rolled back if a broker is unreachable or such a link has failed.
func (d *discharge) checkLinks() (attaching bool) {
	for _, branch := range d.t.branches {
		control := d.coordinator.controlLink(branch.host)
		if control == nil {
			d.markInterrupted()
			d.markRolledBack("%v is unreachable", branch.host)
			continue
		}
		attaching = attaching || !control.up
		for _, x := range branch.links {
			if isOutage(x.failure) {
				d.markInterrupted()
			}
			if x.failure != nil {
				d.markRolledBack("the link to the queue %q ended during the transaction: %s", x.queue, x.failure.Description)
			}
			attaching = attaching || (!x.up && !x.ended)
		}
	}
	return attaching
}

// send sends a command for a branch, whose control link must exist.
func (d *discharge) send(op queuelink.Op, branch *txnBranch) {
	command := queuelink.Command{Op: op, ID: d.t.id, Work: branch.work}
	if op == queuelink.Abort {
		c := d.coordinator.conn.lock()
		command.Interrupted = d.t.interrupted || (d.request == nil && c.isDismissed())
		c.unlock()
	}
	d.coordinator.transactions.controls[branch.host].send(d, &command)
}

// markInterrupted records that an outage keeps the transaction from committing.
func (d *discharge) markInterrupted() {
	d.coordinator.conn.lock()
	defer d.coordinator.conn.unlock()
	d.t.interrupted = true
}

// markRolledBack records why the transaction cannot commit, unless it already has a reason, and returns the reason.
func (d *discharge) markRolledBack(format string, args ...any) *amqp.Error {
	d.coordinator.conn.lock()
	defer d.coordinator.conn.unlock()
	if d.t.failure == nil {
		d.t.failure = &amqp.Error{Condition: queuelink.Rollback, Description: fmt.Sprintf(format, args...)}
	}
	return d.t.failure
}

// handleAnswer finishes the discharge if the broker's answer decides it. Otherwise it schedules a query for the result of the
// commit, which is reported as in doubt after resolveTimeout. state is nil if the control link was lost.
func (d *discharge) handleAnswer(from *controlLink, state amqp.Raw) {
	if d.control != from { // it comes after resolveTimeout
		return
	}
	d.control = nil
	code, _ := amqp.StateCode(state)
	refusal, _ := amqp.DecodeRejected(state)
	switch {
	case d.state == dischargePreparing:
		if code != amqp.CodeAccepted {
			d.markRolledBack("%s", cmp.Or(refusal, errLinkLost).Description)
		}
		d.state, d.prepared = dischargeWaiting, d.prepared+1
		d.advance()
	case d.state == dischargeFollowing:
		if code != amqp.CodeDeclared {
			d.logLostBranch(cmp.Or(refusal, errLinkLost))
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
			d.reportWait(d.state)
			d.expiry = d.coordinator.r.after(resolveTimeout, func() {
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
	d.retry = d.coordinator.r.after(resolveRetry, func() {
		d.retry = nil
		d.advance()
	})
}

// resolve asks the broker, or one that has taken over its queue, whether the commit has taken effect. If none can be asked, it
// tries again later. It does nothing while an answer or a retry is pending.
func (d *discharge) resolve() {
	if d.control != nil || d.retry != nil {
		return
	}
	queues := &d.coordinator.r.queues
	hosts := []queuelink.Host{d.primary.host}
	if q := queues.lookup(d.primary.queue); q != nil {
		hosts = append(hosts, queues.onlineHosts(q, d.primary.queue, false)...)
	}
	for _, host := range hosts {
		if slices.Contains(d.asked, host) {
			continue
		}
		if control := d.coordinator.controlLink(host); control != nil {
			control.send(d, &queuelink.Command{Op: queuelink.Resolve, ID: d.t.id, Work: d.primary.work, Since: d.since})
			return
		}
	}
	d.resolveLater()
}

// finish records the result of the primary branch, stops the timers, and has the other branches follow. err is why the transaction
// did not commit, or nil.
func (d *discharge) finish(err *amqp.Error) {
	d.state, d.result, d.control = dischargeFollowing, err, nil
	for _, t := range []*Timer{d.retry, d.expiry} {
		if t != nil {
			t.Stop()
		}
	}
	d.endOthers()
}

// committed reports whether the primary branch has committed. Its result must be known.
func (d *discharge) committed() bool { return d.result == nil && !d.rollback }

// endOthers commits or aborts the next of the other branches, or completes the discharge if none is left. A broker that is
// unreachable rolls back by itself.
func (d *discharge) endOthers() {
	op := queuelink.Abort
	if d.committed() {
		op = queuelink.Commit
	}
	for ; len(d.others) > 0; d.others = d.others[1:] {
		if d.coordinator.controlLink(d.others[0].host) != nil {
			d.send(op, d.others[0])
			return
		}
		d.logLostBranch(errNoRoute)
	}
	d.complete()
}

// logLostBranch logs why others[0] has not committed, if the primary branch has. The client is not told: it would repeat work that
// has taken effect.
func (d *discharge) logLostBranch(why *amqp.Error) {
	if branch := d.others[0]; d.committed() {
		d.coordinator.r.logf("ROUTER_CORE", Warning, "A transaction has committed at %v, but its work on the temporary queue or topic %q may be lost: %s",
			d.primary.host, branch.queue, why.Description)
	}
}

// complete forgets the transaction, ends its deferred work, answers the client, and closes unused control links. A rollback that
// the client asked for is accepted whatever the result is.
func (d *discharge) complete() {
	d.state = dischargeDone
	x := d.coordinator
	x.conn.lock()
	delete(x.transactions.open, d.t.id)
	x.conn.unlock()
	delete(x.transactions.discharges, d)
	x.r.endDeferred(x.conn, d.t, d.committed())
	switch {
	case d.request == nil:
	case d.result == nil || d.rollback:
		x.answerRequest(d.request, amqp.StateAccepted)
	default:
		d.request.failure = d.result
		x.answerRequest(d.request, amqp.AppendRejected(nil, d.result))
	}
	x.transactions.closeControlsIfUnused()
}
