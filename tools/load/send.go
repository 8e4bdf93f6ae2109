package load

import (
	"crypto/rand"
	"strings"
	"time"

	"qdrouter/amqp"
)

// An outLink sends a sender's messages, or a receiver's replies. conn.mu guards it.
type outLink struct {
	link     *amqp.Link
	attached bool
	sender   int // the sender's index; -1 for a link of replies

	message   []byte // the encoded message; it ends with the body, which is stamped for each delivery
	delivery  amqp.OutDelivery
	rest      []byte                        // the unsent part of the message
	started   bool                          // a frame of the delivery has been sent
	next      uint64                        // the number of deliveries started; the link is alone in its session, so this is also the next delivery-id
	unsettled amqp.Unsettled[time.Duration] // when each message was due
	answered  uint64                        // the number of requests that have got a reply or a refusal
	settling  []stamp                       // a buffer for the messages that one disposition settles

	requests []stamp // the requests that wait for their replies to be sent; bounded by the senders' InFlight
}

// encodeMessage returns m with a body of random bytes, which a compressed connection cannot shrink.
func encodeMessage(m amqp.Message, size int) []byte {
	body := make([]byte, size)
	rand.Read(body)
	m.BodyKind, m.Body = amqp.BodyData, body
	return m.Append(nil)
}

// attachOut attaches the sending link. The caller holds c.mu.
func (c *conn) attachOut(sender int, target amqp.Target, message []byte) {
	c.out.sender, c.out.message = sender, message
	c.out.delivery.Settled = c.run.config.Presettled
	c.out.link = c.session.NewLink("s0", amqp.RoleSender)
	c.out.link.Attach(&amqp.Attach{Source: &amqp.Source{}, Target: &target, SndSettleMode: c.run.settleMode()})
}

// allowance returns how many more messages the link may start. The caller holds c.mu.
func (c *conn) allowance() int64 {
	o, config := &c.out, &c.run.config
	if o.sender < 0 {
		return min(int64(o.link.Credit()), int64(len(o.requests)))
	}
	inFlight := int64(o.unsettled.Len())
	if config.Request {
		inFlight = max(inFlight, int64(o.next-o.answered))
	}
	return min(int64(o.link.Credit()), int64(config.InFlight)-inFlight, c.run.quota(o.sender)-int64(o.next))
}

// encodeMessages encodes messages until the output is large enough for a write, or none may be
// sent. The caller holds c.mu.
func (c *conn) encodeMessages() {
	o, r := &c.out, c.run
	if !o.attached || o.link.LocalDetached() || c.engine.CloseSent() {
		return
	}
	allowed, count := c.allowance(), 0
	if allowed <= 0 && o.rest == nil {
		return
	}
	now := r.now()
	for len(c.engine.Out) < writeSize && c.session.OutWindow() > 0 {
		if o.rest != nil {
			sent, _ := o.link.SendFrames(&o.delivery, !o.started, true, o.rest, writeSize)
			o.started, o.rest = true, o.rest[sent:]
			if len(o.rest) == 0 {
				o.rest = nil
			}
			continue
		}
		if int64(count) >= allowed {
			break
		}
		c.startMessage(now)
		count++
	}
	if o.sender >= 0 && count > 0 {
		r.tally.noteSent(o.sender, count, now)
	}
}

// startMessage stamps the next message, and encodes it if it fits in a frame. The caller holds c.mu.
func (c *conn) startMessage(now time.Duration) {
	o, r := &c.out, c.run
	var s stamp
	if o.sender < 0 {
		s, o.requests = o.requests[0], o.requests[1:]
		o.message = append(append(o.message[:0], r.replyHeads[s.sender]...), r.replyBody...)
	} else {
		s = stamp{r.id, uint32(o.sender), o.next, r.dueTime(o.sender, o.next, now)}
	}
	s.put(o.message[len(o.message)-r.config.Size:])
	if vary := r.config.Lab.Vary; vary != nil {
		vary(o.message, o.next)
	}
	o.delivery.Tag = o.next
	o.next++
	var id amqp.Serial
	if o.link.Fits(len(o.message)) {
		id = o.link.Send(&o.delivery, o.message, nil, nil)
	} else {
		id, o.rest, o.started = o.link.Start(&o.delivery), o.message, false
	}
	if !o.delivery.Settled {
		o.unsettled.Put(id, s.due)
	}
}

// seqOf returns the sequence number of an unsettled delivery.
func (o *outLink) seqOf(id amqp.Serial) uint64 { return o.next - uint64(uint32(o.next)-uint32(id)) }

// Disposition counts the first outcome of each message. A settlement without an outcome counts as
// accepted.
func (h handler) Disposition(s *amqp.Session, d *amqp.Disposition) {
	if s != h.session || d.Role != amqp.RoleReceiver {
		return
	}
	code, _ := amqp.StateCode(d.State)
	var why string
	switch code {
	case amqp.CodeAccepted, amqp.CodeReleased, amqp.CodeModified:
	case amqp.CodeRejected:
		e, _ := amqp.DecodeRejected(d.State)
		why = reason(e)
	default:
		if !d.Settled {
			return
		}
		code = amqp.CodeAccepted
	}
	o := &h.out
	first, last := amqp.Serial(d.First), amqp.Serial(d.Last.Or(d.First))
	o.settling = o.settling[:0]
	for from := first; !last.Before(from); {
		id, _, ok := o.unsettled.Next(from, last)
		if !ok {
			break
		}
		o.settling = append(o.settling, stamp{sender: uint32(o.sender), seq: o.seqOf(id), due: o.unsettled.Take(id)})
		from = id + 1
	}
	if !d.Settled {
		s.Dispose(amqp.RoleSender, first, last, true, nil)
	}
	switch {
	case len(o.settling) == 0:
	case o.sender >= 0:
		if code != amqp.CodeAccepted {
			o.answered += uint64(len(o.settling))
		}
		h.run.tally.noteOutcome(o.settling, code, strings.TrimPrefix(why, ": "), h.run.now())
	case code != amqp.CodeAccepted:
		h.fail("a reply was not accepted%s", why)
	}
}
