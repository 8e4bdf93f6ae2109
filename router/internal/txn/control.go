package txn

import (
	"fmt"
	"maps"
	"slices"

	"qdrouter/amqp"
	"qdrouter/internal/queuelink"
)

// A Link carries commands to a broker. After Close, it calls no method of its Control.
type Link interface {
	Send(id amqp.Serial, message []byte)
	Close()
}

// A Control is the state of the link that carries one client's commits and aborts to one broker.
// When that link is lost, the broker rolls back every transaction that it has not been asked to
// commit (QUEUE 5.3). Its methods run in the core.
type Control struct {
	client   *Client
	host     queuelink.Host
	link     Link
	up       bool
	position queuelink.Position // the latest position in its commit journal that the broker has reported

	next    amqp.Serial
	pending map[amqp.Serial]*discharge // commands without an answer
}

// Reach attaches the link on which commits and aborts go to host, a broker that has got work of the
// transaction. It fails the transaction if there is no route. It runs in the core.
func (t *Transaction) Reach(host queuelink.Host) {
	mu := t.client.mu
	mu.Lock()
	sealed := t.Sealed()
	mu.Unlock()
	if !sealed && t.control(host) == nil {
		mu.Lock()
		t.Interrupt(fmt.Sprintf("%v is unreachable", host))
		mu.Unlock()
	}
}

// control returns the client's control link to a broker, and attaches it if necessary. It returns
// nil if there is no route.
func (t *Transaction) control(host queuelink.Host) *Control {
	if c := t.client.controls[host]; c != nil {
		return c
	}
	c := &Control{client: t.client, host: host, pending: map[amqp.Serial]*discharge{}}
	c.link = t.router.Dial(queuelink.Address{Host: host, Client: t.client.key}, c)
	if c.link == nil {
		return nil
	}
	t.client.controls[host] = c
	return c
}

func (c *Control) send(d *discharge, command *queuelink.Command) {
	c.next++
	c.pending[c.next], d.control = d, c
	c.link.Send(c.next, command.Message())
}

// Attached handles the attach with which the broker has accepted the control link, and resumes the
// client's discharges.
func (c *Control) Attached(a *amqp.Attach) {
	c.up = true
	_, c.position = queuelink.ParseProperties(a.Properties)
	c.client.Resume()
}

// Answer passes the broker's outcome for the command with the delivery id to the commit or rollback
// that waits for it. state is nil if the link was lost.
func (c *Control) Answer(id amqp.Serial, state amqp.Raw) {
	if d := c.pending[id]; d != nil {
		delete(c.pending, id)
		d.handleAnswer(c, state)
	}
}

// Fail handles the link's loss. It fails the transactions at that broker that have not sent a
// commit, and gives the commands in flight a nil answer.
func (c *Control) Fail(err *amqp.Error) {
	c.close()
	reason := fmt.Sprintf("the link to %v was lost during the transaction: %s", c.host, err.Description)
	c.client.mu.Lock()
	for _, t := range c.client.open {
		if t.branchAt(c.host) != nil {
			t.Interrupt(reason)
		}
	}
	c.client.mu.Unlock()
	for _, d := range slices.Collect(maps.Keys(c.client.discharges)) {
		if d.state > dischargePreparing || d.t.branchAt(c.host) == nil {
			continue
		}
		d.fail(true, "%s", reason)
		if d.state == dischargeWaiting && d.primary.host == c.host {
			d.finish(d.t.failure)
		} else {
			d.advance()
		}
	}
	for id := range c.pending {
		c.Answer(id, nil)
	}
}

func (c *Control) close() {
	delete(c.client.controls, c.host)
	c.link.Close()
}

func (c *Client) closeControlsIfUnused() {
	if c.coordinators == 0 && len(c.discharges) == 0 {
		for _, control := range c.controls {
			control.close()
		}
	}
}
