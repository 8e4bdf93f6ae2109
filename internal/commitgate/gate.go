// Package commitgate keeps a client's commit from overtaking the messages of its transaction
// (QUEUE 5.10).
//
// The Proton client library buffers messages that lack credit, and writes a commit before them. The
// gate therefore gives each sender an "advance" of credit before a transaction starts: the flows
// precede the answer to the declare. A sender that still has buffered messages at the commit can
// then be recognized: it is in the middle of a message, or has stopped exactly at a credit limit
// that may be the last it knew of.
//
// Such a commit fails, unless the client answers a "barrier", which is a round trip that begins and
// ends an empty session (see [amqp.Session.Barrier]). In that case the gate holds the commit until
// the client's buffers are empty. A client that answers barriers gets the advance only when it
// needs it, because its program may size a transaction by its credit.
package commitgate

import (
	"bytes"
	"fmt"
	"maps"

	"qdrouter/amqp"
	"qdrouter/internal/clientrule"
	"qdrouter/internal/intercept"
	"qdrouter/internal/queuelink"
)

// A Gate delays or fails a client's commit that may have overtaken messages. It intercepts the
// frames between the client's connection and its owner, the router or broker that handles them,
// from the first link to a coordinator on. The connection's lock guards it.
type Gate struct {
	intercept.Next
	conn     *amqp.Conn
	host     intercept.Host
	rateOf   func(*amqp.Link) string // names the rate limit of a link, or returns ""
	manner   manner
	released amqp.Raw // the outcome released, or the rejection that this client gets instead

	senders      map[*amqp.Link]*sender
	coordinators map[*amqp.Link]*coordinator
	sweepAt      int
	declares     int
	open         int // the number of open transactions
	// onDemand means that the open transactions find buffered messages by round trips (barriers),
	// instead of giving senders extra credit in advance.
	onDemand bool

	hold *hold // the delayed commit; nil unless a commit waits

	parking       map[*sender]bool // the senders with messages that wait for a consumer
	watchesParked bool             // a timer is checking whether waiting messages have a consumer; see watchParked
	wakesReader   bool             // the client has not answered the round trip by which pollParked wakes the reader
}

// A manner is what the gate knows about whether a client answers a barrier: an empty session that
// the server begins. The answer shows that the client has sent all messages for which it has
// credit.
type manner uint8

const (
	unknown   manner = iota // the client's library cannot answer, so a doubtful commit fails
	untried                 // Proton, whose application may or may not answer a barrier (an empty session)
	answering               // the client has answered a barrier (an empty session)
	// silent means that the client has ignored a barrier (an empty session), so the gate waits for
	// a heartbeat instead.
	silent
)

func (g *Gate) mayAsk() bool {
	return (g.manner == untried || g.manner == answering) && g.conn.FreeChannels() > 0
}

type coordinator struct {
	open    int
	command []byte // the payload so far of a declare or discharge that has several frames
}

// Start installs a gate on the connection of first, its first link to a coordinator. It returns nil
// if the client waits for credit, and so needs no gate. The connection's reader calls it when first
// attaches.
func Start(first *amqp.Link, host intercept.Host, traits clientrule.Traits, undelivered clientrule.Undelivered, rateOf func(*amqp.Link) string) *Gate {
	if traits.WaitsForCredit {
		return nil
	}
	c := first.Session.Conn
	g := &Gate{
		conn: c, host: host, rateOf: rateOf, released: amqp.StateReleased, parking: map[*sender]bool{},
		senders: map[*amqp.Link]*sender{}, coordinators: map[*amqp.Link]*coordinator{first: {}},
	}
	c.Sessions(func(s *amqp.Session) {
		s.Links(func(l *amqp.Link) {
			if l.Role == amqp.RoleReceiver && l != first {
				g.senders[l] = newSender(l)
			}
		})
	})
	if traits.AnswersBarrier {
		g.manner = untried
	}
	if undelivered.Rejects(traits, false) {
		g.released = clientrule.Rejection(g.released)
	}
	g.Handler, c.NoteIdle = c.Intercept(g), g.noteIdle
	c.NoteLimit = func(l *amqp.Link, count amqp.Serial, bounded bool) {
		if s := g.senders[l]; s != nil {
			s.noteLimit(limit{count: count, sparse: bounded}, g.declares, g.open > 0)
		}
	}
	return g
}

// RemoteAttach implements amqp.Handler. It starts to track a link on which the client sends.
func (g *Gate) RemoteAttach(l *amqp.Link, a *amqp.Attach) *amqp.Error {
	if len(g.senders)+len(g.coordinators) >= g.sweepAt {
		g.sweep()
	}
	switch {
	case l.Role != amqp.RoleReceiver:
	case a.Coordinator != nil:
		g.coordinators[l] = &coordinator{}
	default:
		g.senders[l] = newSender(l)
	}
	return g.Next.RemoteAttach(l, a)
}

// RemoteDetach implements amqp.Handler. It reports the sender's messages that still wait for a
// consumer to the client.
func (g *Gate) RemoteDetach(l *amqp.Link, d *amqp.Detach) {
	if s := g.senders[l]; s != nil {
		s.closed = !l.LocalDetached()
		if g.parking[s] {
			g.answerClosing(s)
		}
	}
	g.Next.RemoteDetach(l, d)
}

// Attached notifies the gate that the connection's owner has answered the attach of l. A sender
// that attaches during a transaction then gets the extra credit that senders get for a transaction.
// g may be nil.
func (g *Gate) Attached(l *amqp.Link) {
	if g != nil && g.open > 0 && g.senders[l] != nil {
		s := g.senders[l]
		s.renew(advance, g.advanceFor(s))
		s.latest.sparse = l.Announced() == 0 && g.rateOf(l) != ""
	}
}

// sweep removes the links that have ended. The AMQP engine does not report the end of every link.
func (g *Gate) sweep() {
	maps.DeleteFunc(g.senders, func(l *amqp.Link, _ *sender) bool { return l.RemoteDetached() || l.Session.Ended() })
	for l, c := range g.coordinators {
		if hasEnded(l) {
			g.open -= c.open
			delete(g.coordinators, l)
		}
	}
	g.sweepAt = 2 * (len(g.senders) + len(g.coordinators))
}

func hasEnded(l *amqp.Link) bool { return l.RemoteDetached() || l.LocalDetached() || l.Session.Ended() }

// Transfer implements amqp.Handler. It passes a frame on, unless it belongs to a commit that must
// be delayed or to a message that must wait for a consumer.
func (g *Gate) Transfer(l *amqp.Link, t *amqp.Transfer, payload []byte) *amqp.Error {
	if c := g.coordinators[l]; c != nil { // only the reader changes the maps
		if err := g.passParked(); err != nil {
			return err
		}
		return g.command(frame{l, *t, payload, c.request(t, payload)})
	}
	if s := g.senders[l]; s != nil {
		g.Lock()
		first := !s.arriving
		s.noteFrame(t)
		if l.Received() == s.latest.count && g.rateOf(l) != "" {
			s.latest.sparse = true
		}
		g.hold.noteWork(s)
		if s.txn != "" && g.open > 0 && !s.beyond && g.advanceFor(s) == advance && s.renew(advance/4, advance) {
			g.WriteLater(l.Session)
		}
		parked, earlier := g.park(s, frame{link: l, transfer: *t, payload: payload}, first)
		if parked && l.Session.WindowLow() { // the owner renews the window only for the frames that it sees
			l.Session.FlowDue()
			g.WriteLater(l.Session)
		}
		g.Unlock()
		if err := g.passMessages(earlier); err != nil || parked {
			return err
		}
	}
	return g.Next.Transfer(l, t, payload)
}

// request adds a frame, and returns the command that it completes, or nil.
func (c *coordinator) request(t *amqp.Transfer, payload []byte) *queuelink.Request {
	whole := payload
	if c.command != nil || t.More {
		whole = append(c.command, payload[:min(len(payload), queuelink.MaxRoutedRequest-len(c.command))]...)
	}
	c.command = nil
	switch {
	case t.Aborted:
	case t.More:
		c.command = whole
	default:
		return queuelink.RequestIn(whole)
	}
	return nil
}

// A frame is a transfer to a coordinator, or of a message that waits for a consumer.
type frame struct {
	link     *amqp.Link
	transfer amqp.Transfer
	payload  []byte
	request  *queuelink.Request // the declare or discharge that the frame completes, or nil
}

// clone returns a frame that does not refer to the read buffer.
func (f frame) clone() frame {
	f.transfer.DeliveryTag = bytes.Clone(f.transfer.DeliveryTag)
	f.transfer.State = f.transfer.State.Clone()
	f.payload = bytes.Clone(f.payload)
	return f
}

// size returns the bytes that a clone takes.
func (f frame) size() int {
	return frameOverhead + len(f.transfer.DeliveryTag) + len(f.transfer.State) + len(f.payload)
}

// command handles a frame for a coordinator. It grants credit before a declare, and checks a
// commit. It then passes the frame to the owner, or queues it if a commit is held.
func (g *Gate) command(f frame) *amqp.Error {
	g.Lock()
	switch r := f.request; {
	case g.hold != nil || r == nil || r.Fail:
	case r.Declare:
		g.giveAdvances(f.link.Session)
	default:
		g.checkCommit(f.link, r.ID)
	}
	h := g.hold
	full := h != nil && !h.add(f)
	g.Unlock()
	switch {
	case h == nil:
		return g.pass(f)
	case full:
		return g.release(h, "too many commands have followed the commit")
	}
	return nil
}

// pass gives a coordinator's frame to the owner, and updates the counts of transactions. It counts
// afterwards, because a rate limiter also raises credit limits at a declare.
func (g *Gate) pass(f frame) *amqp.Error {
	c := g.coordinators[f.link]
	if c == nil || hasEnded(f.link) {
		return nil
	}
	err := g.Next.Transfer(f.link, &f.transfer, f.payload)
	g.Lock()
	defer g.Unlock()
	switch {
	case f.request == nil:
	case f.request.Declare:
		g.declares, g.open, c.open = g.declares+1, g.open+1, c.open+1
	case c.open > 0:
		g.open, c.open = g.open-1, c.open-1
	}
	return err
}

func (g *Gate) giveAdvances(of *amqp.Session) {
	g.sweep()
	if g.open == 0 {
		g.onDemand = g.mayAsk()
		// Forget the senders that the owner has detached. The client sees those detaches before the
		// answer to its declare, so it cannot use them in the transaction.
		maps.DeleteFunc(g.senders, func(l *amqp.Link, _ *sender) bool { return l.LocalDetached() })
	}
	for _, s := range g.senders {
		s.renew(advance*9/10, g.advanceFor(s))
		if g.open == 0 {
			s.earlier, s.hasSent = nil, false
		}
	}
	g.WriteLater(of)
	g.conn.Prepare() // the flows precede the answer
}

// checkCommit handles a commit that may have overtaken messages still buffered in the client. It
// delays the commit if the client's library can show when its buffers are empty, and otherwise
// fails the transaction.
func (g *Gate) checkCommit(via *amqp.Link, id string) {
	var suspects []*sender
	for _, s := range g.senders {
		if !g.ignores(s) && g.suspects(s, s.txn == id, s.link.Session == via.Session) {
			suspects = append(suspects, s)
		}
	}
	switch {
	case len(suspects) == 0:
	case g.manner != unknown:
		g.WriteLater(via.Session)
		g.startHold(id, via.Session, suspects)
	default:
		g.host.FailTransaction(id, overtaken(g.lackOfCredit(suspects[0])))
	}
}

// suspects reports whether the client may still have buffered messages of a transaction for the
// sender s. works means that the sender's latest message belongs to the transaction, and beside
// that the sender is in the same session as the commit.
func (g *Gate) suspects(s *sender, works, beside bool) bool {
	if g.onDemand || g.mayAsk() { // with a barrier, a false suspicion costs only a wait
		_, stopped := s.stop(0)
		return stopped || s.arriving || (works && !beside) // another session has its own window
	}
	at, stopped := s.stop(g.declares - g.open)
	if works {
		return s.arriving || (stopped && (at.sparse || at == s.latest))
	}
	l := s.link
	throttled := g.rateOf(l) != "" && (s.hasSent || !l.Attached())
	return stopped && !l.LocalDetached() && (at.sparse || throttled || (beside && !l.Attached()))
}

func (g *Gate) lackOfCredit(s *sender) string {
	cause := fmt.Sprintf("the sender %.100q had no credit", s.link.Name)
	if rate := g.rateOf(s.link); rate != "" {
		cause += " under the user's " + rate
	}
	return cause
}

func overtaken(cause string) string {
	return cause + ", so the commit may have overtaken its messages: repeat the transaction, or give it a connection of its own"
}

// ignores reports whether a commit assumes that a sender has no buffered messages of its
// transaction. That includes a sender that has never taken part in a transaction, and whose other
// messages keep coming or are blocked by flow control. Such a sender would otherwise fail every
// commit, including the commits that empty its queue.
func (g *Gate) ignores(s *sender) bool {
	l := s.link
	unrelated := !s.hasWorked && (s.others > advance || (s.isBlocked() && g.rateOf(l) == ""))
	if s.credit() == Probe {
		unrelated = g.manner == unknown || s.parked.isFull() || s.others > advance
	}
	return unrelated || l.RemoteDetached() || l.Session.Ended() || (l.Attached() && s.credit() == None)
}
