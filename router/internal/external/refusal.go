package external

import (
	"qdrouter/amqp"
	"qdrouter/internal/queuelink"
)

// The keys in an error's info map under which the detach of a client's link to an external broker
// carries the broker's own error.
const (
	infoCondition   amqp.Symbol = "qd.refusal"
	infoDescription amqp.Symbol = "qd.refusal-text"
)

// ErrSharedSession replaces the broker's error when it ends a session of several clients. That
// error may be about another client's message, so it stays hidden and blames no message.
var ErrSharedSession = &amqp.Error{Condition: queuelink.SendInDoubt, Description: "the broker has ended a session that several clients share"}

// EndOfSender returns the error that makes the client's router reattach a sender whose link or
// session the broker has ended. The result carries the cause for [RefusalIn] if a message may have
// provoked that end (QUEUE 12.8). Qpid Dispatch sees only the outage.
func EndOfSender(cause *amqp.Error) *amqp.Error {
	end := Outage(cause)
	switch cause.Condition {
	case queuelink.ErrLinkLost.Condition, amqp.ErrCondDetachForced, amqp.ErrCondConnectionForced, amqp.ErrCondResourceDeleted, amqp.ErrCondNotFound:
	default:
		end.Info = amqp.AppendValue(nil, amqp.Map{{Key: infoCondition, Value: string(cause.Condition)}, {Key: infoDescription, Value: cause.Description}})
	}
	return end
}

// RefusalIn returns the error with which the broker may have refused a message, or nil after an
// outage. end may be nil.
func RefusalIn(end *amqp.Error) *amqp.Error {
	if end == nil {
		return nil
	}
	condition, _ := queuelink.Lookup(end.Info, infoCondition).Text()
	description, _ := queuelink.Lookup(end.Info, infoDescription).Text()
	if len(condition) == 0 {
		return nil
	}
	return &amqp.Error{Condition: amqp.Symbol(condition), Description: string(description)}
}

// MayFitElsewhere reports whether a message that a broker has rejected with the error why may be
// accepted by another shard of its queue, because this one is full or unavailable. why may be nil:
// RabbitMQ gives no error before 4.3, and from then on a reason in the error's info.
func MayFitElsewhere(why *amqp.Error) bool {
	if why == nil || why.Condition == amqp.ErrCondResourceLimitExceeded {
		return true
	}
	reason, _ := queuelink.Lookup(why.Info, "reason").Text()
	return string(reason) == "unavailable"
}
