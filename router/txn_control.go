package router

import (
	"maps"
	"slices"

	"qdrouter/amqp"
	"qdrouter/internal/queuelink"
)

// A controlLink carries the commits and aborts of one client connection to one broker. The core owns it.
type controlLink struct {
	r            *core
	conn         *Conn // the client's
	transactions *connTransactions
	host         queuelink.Host
	call         brokerCall
	up           bool
	position     queuelink.Position // the latest that the broker has reported

	next    amqp.Serial
	pending map[amqp.Serial]*discharge // commands without an answer
}

// controlLink returns the connection's control link to a host, and attaches it if necessary. It returns nil if there is no route.
func (x *coordinator) controlLink(host queuelink.Host) *controlLink {
	r := x.r
	if c := x.transactions.controls[host]; c != nil {
		return c
	}
	c := &controlLink{r: r, conn: x.conn, transactions: x.transactions, host: host, pending: map[amqp.Serial]*discharge{}}
	target := &amqp.Target{Address: amqp.Some(queuelink.Address{Host: host, Client: x.transactions.client}.String())}
	c.call = brokerCall{attached: c.attached, failed: c.fail, settled: func(id amqp.Serial, state amqp.Raw) {
		if d := c.pending[id]; d != nil {
			delete(c.pending, id)
			d.handleAnswer(c, state)
		}
	}}
	if c.call.start(r, r.queues.route(host), x.link.sess, &amqp.Attach{Role: amqp.RoleSender, Source: &amqp.Source{}, Target: target}) != nil {
		return nil
	}
	c.call.watch(host)
	x.transactions.controls[host] = c
	return c
}

// send sends a command for d, and records d as pending until the broker answers. The command waits in the link until the broker has
// given credit.
func (c *controlLink) send(d *discharge, command *queuelink.Command) {
	c.next++
	c.pending[c.next], d.control = d, c
	c.call.Send(c.next, command.Message())
}

func (c *controlLink) attached(a *amqp.Attach) {
	c.up = true
	_, c.position = queuelink.ParseProperties(a.Properties)
	c.r.resumeCommits(c.conn)
}

// fail closes the lost link. It fails the client's open transactions at that broker, rolls back their discharges that have not
// sent a commit, and gives the commands in flight a nil answer. The broker rolls back every transaction that it has not been asked
// to commit.
func (c *controlLink) fail(err *amqp.Error) {
	c.close()
	const lost = "the link to %v was lost during the transaction: %s"
	c.conn.lock()
	for _, t := range c.transactions.open {
		if t.branchAt(c.host) != nil {
			t.interrupted = true
			t.fail(lost, c.host, err.Description)
		}
	}
	c.conn.unlock()
	for _, d := range slices.Collect(maps.Keys(c.transactions.discharges)) {
		if d.state > dischargePreparing || d.t.branchAt(c.host) == nil {
			continue
		}
		failure := d.markRolledBack(lost, c.host, err.Description)
		if d.state == dischargeWaiting && d.primary.host == c.host {
			d.finish(failure)
		} else {
			d.advance()
		}
	}
	for id, d := range c.pending {
		delete(c.pending, id)
		d.handleAnswer(c, nil)
	}
}

// close unregisters and detaches the link, and releases its session. It does not answer pending commands.
func (c *controlLink) close() {
	delete(c.transactions.controls, c.host)
	c.call.Close()
}

// closeControlsIfUnused ends the control links of a connection that has no coordinator link and no discharge left.
func (s *connTransactions) closeControlsIfUnused() {
	if s.coordinators == 0 && len(s.discharges) == 0 {
		for _, c := range s.controls {
			c.close()
		}
	}
}
