package history

import (
	"fmt"
	"strings"
)

// A Kind is one way to break a promise.
type Kind string

// The kinds that [History.Check] finds.
const (
	AcceptedLost          Kind = "an accepted message is lost"
	UnacceptedLost        Kind = "a send returned without an error and is lost"
	RefusedDelivered      Kind = "a refused message is delivered"
	ForeignMessage        Kind = "a message arrives that was not sent there"
	QueueBypassed         Kind = "a message bypasses its queue"
	TopicBypassed         Kind = "a publish bypasses a subscription"
	SubscriptionNotMade   Kind = "a confirmed subscription does not exist"
	ShardMissed           Kind = "a subscription misses a shard's messages"
	FormerSiteServed      Kind = "a site that returns after a promotion serves clients"
	SubscriberGap         Kind = "an attached subscriber misses messages"
	TemporaryEmptied      Kind = "a temporary queue loses messages"
	AcknowledgementLost   Kind = "a message that was acknowledged in a healthy network returns"
	UnmarkedDuplicate     Kind = "a message is processed again without a mark"
	NeedlessDuplicate     Kind = "a message is processed again although its broker has not failed"
	CommittedTwice        Kind = "a message is consumed by two commits"
	PartialTransaction    Kind = "a transaction takes effect in part"
	NeedlessRollback      Kind = "a commit fails without a cause on its path"
	NeedlessDoubt         Kind = "a commit is in doubt without a cause on its path"
	NeedlessRejection     Kind = "a send is rejected without a cause on its path"
	Stalled               Kind = "a send or a commit waits without a cause on its path"
	OutOfOrder            Kind = "messages are processed out of order"
	TwoConsumers          Kind = "two consumers are active at once"
	SplitGroup            Kind = "a message group is stored in two shards"
	Early                 Kind = "a delayed message arrives early"
	Late                  Kind = "a delayed message arrives late"
	PresettledLost        Kind = "a presettled message is lost that was not in flight at a fault"
	NotSelected           Kind = "a message arrives that the selector excludes"
	NeedlessDiscard       Kind = "a message is dead-lettered or expires without a reason"
	ExpiredDelivered      Kind = "an expired message is delivered"
	TooManyAttempts       Kind = "a message is delivered beyond its delivery limit"
	PlannedPresettledLoss Kind = "a planned change loses a presettled message"
	StopRepeats           Kind = "the orderly stop of a consumer's router repeats a message"
	CommitOvertakes       Kind = "a commit succeeds without the messages that lacked credit"
	Starved               Kind = "a send or a commit waits behind the bulk of other clients"
)

// The kinds that applications and the simulation report.
const (
	FalseDeletion          Kind = "a link is told that its queue or topic no longer exists"
	NoRoute                Kind = "a link is told that its template's queue has no route"
	AttachRefused          Kind = "a valid attach is refused"
	NoCoordinator          Kind = "the transaction coordinator is refused"
	LockedOut              Kind = "a subscriber is locked out by its own old link"
	ClientIDLost           Kind = "a client loses an id that is its own"
	ClientIDShared         Kind = "two connections keep one client id"
	Disconnected           Kind = "a link or connection is ended"
	NotDetached            Kind = "a deleted topic keeps its publishers"
	FalseUnsubscribe       Kind = "a confirmed unsubscribe leaves the subscription"
	ReplyBlocked           Kind = "a reply to a vanished temporary queue waits forever"
	Stuck                  Kind = "a wait does not end"
	ReplicationStopped     Kind = "replication between the sites does not resume"
	SubscriptionLeftBehind Kind = "a topic moves to the other site without a subscription"
	Leak                   Kind = "something remains after its client has left"
	UnlistedFault          Kind = "no router lists a lasting fault"
	StaleProblem           Kind = "a problem outlasts its cause"
	FalseTapLine           Kind = "a tap shows a line that is not true"
	IncompleteTap          Kind = "a tap in a healthy network does not show each delivery once"
	BrokenInvariant        Kind = "an invariant is broken"
	ProtocolViolation      Kind = "a router breaks the protocol"
)

// A Violation is one broken promise.
type Violation struct {
	Kind   Kind
	Text   string
	Events []string // what happened to the messages concerned
	Faults []*Fault // those that may have caused it

	from, to Time // the cause lies between them
}

func (v Violation) String() string {
	var b strings.Builder
	fmt.Fprintf(&b, "%s: %s (%s to %s)", v.Kind, v.Text, clock(v.from), clock(v.to))
	for _, event := range v.Events {
		fmt.Fprintf(&b, "\n    %s", event)
	}
	for _, f := range v.Faults {
		fmt.Fprintf(&b, "\n    fault %v", f)
	}
	return b.String()
}

func (s *Send) String() string {
	text := fmt.Sprintf("%s: %s sent %s to %s", clock(s.Sent), s.Producer, s.ID, s.To.Name)
	if s.Group != "" {
		text += " in group " + s.Group
	}
	if s.TTL > 0 {
		text += fmt.Sprint(" with a TTL of ", s.TTL)
	}
	if s.Overtaken {
		text += ", behind the commit,"
	}
	if s.Txn != nil {
		return fmt.Sprintf("%s in %v", text, s.Txn)
	}
	return fmt.Sprintf("%s: %s", text, describe(s.Result, s.Reason, s.Answered))
}

func (x *Transaction) String() string {
	return fmt.Sprintf("the transaction that %s began at %s: %s", x.App, clock(x.Began), describe(x.Result, x.Reason, x.Ended))
}

func describe(result Result, reason string, at Time) string {
	if result == Presettled {
		return string(result)
	}
	if result == Unknown {
		return strings.TrimSpace("result unknown " + reason)
	}
	return strings.TrimSpace(fmt.Sprintf("%s at %s %s", result, clock(at), reason))
}

func (r *Receipt) String() string {
	text := fmt.Sprintf("%s: %s processed %s of %s, which arrived at %s", clock(r.Started), r.Consumer, r.ID, r.From.Name, clock(r.Arrived))
	if r.Redelivered {
		text += ", marked as redelivered"
	}
	if r.Refusal != Unknown {
		text += ", and " + string(r.Refusal) + " it"
	}
	if r.Discard != "" {
		text += ", discarded as " + r.Discard
	}
	if r.Direct {
		text += ", without passing a broker"
	}
	if r.Txn != nil {
		text += fmt.Sprintf(", in %v", r.Txn)
	}
	return text
}
