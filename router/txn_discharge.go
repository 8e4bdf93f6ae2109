package router

import (
	"fmt"
	"maps"
	"slices"
	"time"

	"qdrouter/amqp"
	"qdrouter/internal/queuelink"
)

// A discharge ends a transaction at its broker (QUEUE 5.5). The core owns it.
type discharge struct {
	coordinator *coordinator
	t           *transaction
	request     *coordinatorRequest // nil if the client has detached
	rollback    bool                // the client asked for a rollback
	state       dischargeState

	since   queuelink.Position // of the broker's journal before the commit
	control *controlLink       // the link on which an answer is awaited
	asked   []queuelink.Host   // brokers whose journal does not have the answer
	retry   *Timer
	expiry  *Timer
}

type dischargeState uint8

const (
	dischargeWaiting    dischargeState = iota // waits for its links to attach; nothing has been sent
	dischargeAborting                         // the abort is sent
	dischargeCommitting                       // the commit is sent
	dischargeResolving                        // the answer to the commit was lost
	dischargeDone
)

const (
	// resolveTimeout is how long the router looks for a broker that knows the result of a commit.
	resolveTimeout = 30 * time.Second
	resolveRetry   = 50 * time.Millisecond
)

// prepareCommit attaches the control link of a transaction that has touched a broker, unless it is being discharged. It fails the
// transaction if the broker is unreachable. The broker rolls the transaction back when that link is lost.
func (r *core) prepareCommit(c *Conn, t *transaction) {
	c.lock()
	host, discharging := t.host, t.discharging
	c.unlock()
	if !discharging && t.coordinator.controlLink(host) == nil {
		c.lock()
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
	x.transactions.discharges[d] = struct{}{}
	if t.failure == nil {
		t.failure = t.checkDeferred()
	}
	d.advance()
}

// advance sends the broker an abort, a commit once the transaction's links are attached, or a query after a lost answer. It
// finishes the discharge at once if the transaction has no broker or that broker is unreachable.
func (d *discharge) advance() {
	if d.state == dischargeResolving {
		d.resolve()
	}
	if d.state != dischargeWaiting {
		return
	}
	t := d.t
	if t.host == "" {
		d.finish(t.failure)
		return
	}
	control := d.coordinator.controlLink(t.host)
	if control == nil {
		d.finish(d.markRolledBack("%v is unreachable", t.host))
		return
	}
	attaching := !control.up
	for _, x := range t.links {
		if x.failure != nil {
			d.markRolledBack("the link to the queue %q ended during the transaction: %s", x.queue, x.failure.Description)
		}
		attaching = attaching || (!x.up && !x.ended)
	}
	switch command := (queuelink.Command{Op: queuelink.Abort, ID: t.id, Work: t.work}); {
	case d.rollback || t.failure != nil:
		d.state = dischargeAborting
		control.send(d, &command)
	case !attaching:
		d.state, d.since, command.Op = dischargeCommitting, control.position, queuelink.Commit
		control.send(d, &command)
	}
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
	d.control = nil
	code, _ := amqp.StateCode(state)
	refusal, _ := amqp.DecodeRejected(state)
	switch {
	case d.state == dischargeDone:
	case d.state == dischargeAborting: // a broker that has lost the control link rolls back too
		d.finish(d.t.failure)
	case code == amqp.CodeDeclared:
		from.position = queuelink.ParseDeclared(state)
		d.finish(nil)
	case refusal != nil && refusal.Condition == queuelink.Rollback:
		d.finish(refusal)
	case refusal != nil && refusal.Condition == queuelink.InDoubt && from.host == d.t.host:
		d.finish(inDoubt(refusal.Description))
	default:
		if refusal != nil && refusal.Condition == queuelink.InDoubt {
			d.asked = append(d.asked, from.host)
		}
		if d.state == dischargeCommitting {
			d.state = dischargeResolving
			d.expiry = d.coordinator.r.after(resolveTimeout, func() {
				d.finish(inDoubt(fmt.Sprintf("the link to %v was lost, and no broker has answered for it within %v", d.t.host, resolveTimeout)))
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
	hosts := []queuelink.Host{d.t.host}
	if q := queues.lookup(d.t.queue); q != nil {
		hosts = append(hosts, queues.onlineHosts(q, false)...)
	}
	for _, host := range hosts {
		if slices.Contains(d.asked, host) {
			continue
		}
		if control := d.coordinator.controlLink(host); control != nil {
			control.send(d, &queuelink.Command{Op: queuelink.Resolve, ID: d.t.id, Work: d.t.work, Since: d.since})
			return
		}
	}
	d.resolveLater()
}

// finish ends the discharge: it stops its timers, forgets the transaction, ends its deferred work, answers the client, and closes
// unused control links. err is why the transaction did not commit, or nil. A rollback that the client asked for is accepted
// whatever err is.
func (d *discharge) finish(err *amqp.Error) {
	d.state = dischargeDone
	for _, t := range []*Timer{d.retry, d.expiry} {
		if t != nil {
			t.Stop()
		}
	}
	x := d.coordinator
	x.conn.lock()
	delete(x.transactions.open, d.t.id)
	x.conn.unlock()
	delete(x.transactions.discharges, d)
	x.r.endDeferred(x.conn, d.t, err == nil && !d.rollback)
	switch {
	case d.request == nil:
	case err == nil || d.rollback:
		x.answerRequest(d.request, amqp.StateAccepted)
	default:
		d.request.failure = err
		x.answerRequest(d.request, amqp.AppendRejected(nil, err))
	}
	x.transactions.closeControlsIfUnused()
}
