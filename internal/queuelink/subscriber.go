package queuelink

import (
	"time"

	"qdrouter/amqp"
)

// A Subscriber is the link property with what a broker cannot know about the client of a
// subscription (QUEUE 7.10 to 7.12).
type Subscriber struct {
	Since int64 // when the client attached, in Unix nanoseconds; 0 = the link takes no subscription over
	Now   int64 // when the router made this statement, by the same clock; 0 = unknown
	Grant Grant
	// Sponsor keeps the clients of an edge router that policy restricts from taking over the durable
	// subscriptions of users with the same name elsewhere. The interior router sets it to a hash of
	// that edge router's user and group.
	Sponsor string
	Copy    bool // the subscription exists at another broker already
	Resumes bool // the client has had this durable subscription through the same link, which therefore replaces no other
	Stolen  bool // a later link has taken the subscription over, so this one neither creates nor replaces it

	Instance string // tells apart the connections that have claimed one client id (QUEUE 10.1); "" = it has no claim

	// Listed says that the clientIds of the client's policy group list its client id, so that it may use
	// the subscriptions of other users. SponsorListed says the same of its restricted edge router's group.
	Listed, SponsorListed bool
}

const propertySubscriber amqp.Symbol = "qd.subscriber"

// AddTo returns link properties with s added, in place of any other.
func (s Subscriber) AddTo(properties amqp.Raw) amqp.Raw {
	return withProperty(properties, propertySubscriber, amqp.List{s.Since, int64(s.Grant), s.Sponsor, s.Copy, s.Resumes, s.Stolen, s.Instance, s.Listed, s.SponsorListed, s.Now})
}

// longestTransit is more than an attach takes to reach its broker.
const longestTransit = 30 * time.Second

// AgeAt returns how long ago the client attached, for a reader whose clock shows now. While the
// clocks agree, that includes the time for which the attach was on its way. Otherwise it is the age
// that the client's router has measured.
func (s Subscriber) AgeAt(now time.Time) time.Duration {
	if stated := time.Unix(0, s.Now); s.Now != 0 && now.Sub(stated).Abs() > longestTransit {
		return max(0, stated.Sub(time.Unix(0, s.Since)))
	}
	return now.Sub(time.Unix(0, s.Since))
}

// WithoutSubscriber returns link properties without the [Subscriber] property.
func WithoutSubscriber(properties amqp.Raw) amqp.Raw {
	return withoutProperty(properties, propertySubscriber)
}

// ParseSubscriber reads the description of a subscription's client from link properties. Without
// the property, the grant is [NoGrant], which allows no wildcard.
func ParseSubscriber(properties amqp.Raw) Subscriber {
	f := propertyFields(properties, propertySubscriber)
	s := Subscriber{Since: field[int64](f, 0), Grant: NoGrant, Sponsor: Identifier(field[string](f, 2)),
		Copy: field[bool](f, 3), Resumes: field[bool](f, 4), Stolen: field[bool](f, 5), Instance: Identifier(field[string](f, 6)),
		Listed: field[bool](f, 7), SponsorListed: field[bool](f, 8), Now: field[int64](f, 9)}
	if len(f) > 1 {
		if grant, ok := f[1].(int64); ok && grant >= int64(Literal) && grant <= MaxWildcardBytes {
			s.Grant = Grant(grant)
		}
	}
	return s
}

// ErrTakenOver ends the link of a durable subscriber whose client has attached again. Its text is
// part of the protocol (QUEUE 7.12).
var ErrTakenOver = &amqp.Error{Condition: amqp.ErrCondStolen,
	Description: "a later link with the same client id and subscription name has taken the subscription over"}

// IsTakenOver reports whether a peer's error says that a durable subscriber has attached again; see
// [ErrTakenOver].
func IsTakenOver(e *amqp.Error) bool {
	return e.Condition == ErrTakenOver.Condition && e.Description == ErrTakenOver.Description
}
