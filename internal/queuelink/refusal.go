package queuelink

import "qdrouter/amqp"

// Rejections says whether a client's sender supports the outcome rejected, judging by the outcomes
// that its source lists.
type Rejections uint8

// A source that lists no outcomes gets rejections, because most libraries list none and handle them
// all.
const (
	RejectionsAssumed Rejections = iota
	RejectionsListed
	RejectionsUnsupported
)

// RejectionsOf reads the outcomes of a sender's source, which may be nil.
func RejectionsOf(s *amqp.Source) Rejections {
	switch {
	case s == nil || len(s.Outcomes.Symbols()) == 0:
		return RejectionsAssumed
	case s.Outcomes.HasSymbol("amqp:rejected:list"):
		return RejectionsListed
	}
	return RejectionsUnsupported
}

// An AnonymousMessage describes a message from an anonymous sender that is refused on arrival.
type AnonymousMessage struct {
	Tag        []byte
	Settled    bool
	Transacted bool // the commit reports the refusal
	Reply      bool // the message is for a dynamic node, whose owner may leave at any time
}

// RoutingError returns the error that the sender of m gets for a refusal, and whether it must come
// in a detach instead of a rejection (AMQP Anonymous Terminus 1.0 §2.2.2). A settled reply is
// dropped, so that a requester who has left does not end the link of its service.
func (r Rejections) RoutingError(refusal *amqp.Error, m AnonymousMessage) (err *amqp.Error, detach bool) {
	switch refusal.Condition {
	case amqp.ErrCondNotFound, amqp.ErrCondUnauthorizedAccess, amqp.ErrCondPreconditionFailed, ErrNoRoute.Condition:
	default:
		return refusal, false
	}
	detach = r == RejectionsUnsupported
	if m.Settled {
		detach = !m.Transacted && !m.Reply
	}
	if !detach && r != RejectionsListed {
		return refusal, false
	}
	info := amqp.AppendValue(nil, amqp.Map{{Key: amqp.Symbol("delivery-tag"), Value: m.Tag}})
	return &amqp.Error{Condition: refusal.Condition, Description: refusal.Description, Info: info}, detach
}
