package client

import (
	"fmt"
	"slices"

	"qdrouter/amqp"
)

// The options and methods in this file send the frames that Qpid JMS sends for topics and temporary destinations.

// Symbols encodes an array of symbols.
func Symbols(names ...amqp.Symbol) amqp.Raw { return amqp.AppendValue(nil, names) }

// Subscriber asks for a non-durable subscription.
func Subscriber(a *amqp.Attach) {
	a.Source.Capabilities, a.Source.ExpiryPolicy = Symbols("topic"), "link-detach"
}

// DurableSubscriber asks for the durable subscription with a name, which belongs to the connection's client id.
func DurableSubscriber(name string) LinkOption {
	return func(a *amqp.Attach) {
		const unsettledState = 2 // terminus-durability
		Subscriber(a)
		a.Name = name
		a.Source.Durable, a.Source.ExpiryPolicy, a.Source.DistributionMode = amqp.Some[uint32](unsettledState), amqp.ExpiryNever, "copy"
	}
}

// SharedSubscriber asks for a shared subscription, as the first consumer of a connection that has no client id.
func SharedSubscriber(name string, isDurable bool) LinkOption {
	return func(a *amqp.Attach) {
		if isDurable {
			DurableSubscriber(name + "|global")(a)
		} else {
			Subscriber(a)
			a.Name = name + "|global-volatile1"
		}
		a.Source.Capabilities, a.DesiredCapabilities = Symbols("topic", "shared", "global"), Symbols("SHARED-SUBS")
	}
}

var NoLocal = WithFilters(amqp.MapEntry{Key: amqp.Symbol("no-local"), Value: amqp.Described{Descriptor: uint64(0x468c00000003), Value: "NoLocalFilter{}"}})

// FindSubscription attaches without a source, which resumes the durable subscription that has this link name.
func (s *Session) FindSubscription(linkName string, options ...LinkOption) *Receiver {
	s.Conn.T.Helper()
	return &Receiver{s.attach("subscription "+linkName, &amqp.Attach{Name: linkName, Role: amqp.RoleReceiver, Target: &amqp.Target{}}, options)}
}

// Unsubscribe deletes a durable subscription, without naming its topic.
func (s *Session) Unsubscribe(linkName string, options ...LinkOption) {
	s.Conn.T.Helper()
	r := s.FindSubscription(linkName, options...)
	r.ExpectAttached()
	r.Detach()
	if err := r.PeerDetach.Error; err != nil {
		r.T.Fatalf("unsubscribe of %q failed with %v", linkName, err)
	}
}

// Globally makes [Session.Unsubscribe] look for a shared subscription that has no client id.
func Globally(a *amqp.Attach) { a.DesiredCapabilities = Symbols("shared", "global") }

// ExpectAttached checks that the peer did not refuse the link.
func (l *Link) ExpectAttached() {
	l.T.Helper()
	if l.Refused() {
		l.T.Fatalf("%s for %q: refused with %v", l.Role, l.Address, l.ExpectRefusal())
	}
}

// ExpectOffered checks for a capability without which Qpid JMS refuses to use a feature.
func (l *Link) ExpectOffered(capability amqp.Symbol) {
	l.T.Helper()
	if !l.Conn.PeerOpen.OfferedCapabilities.HasSymbol(capability) && !l.Answer.OfferedCapabilities.HasSymbol(capability) {
		l.T.Errorf("%s for %q: neither the open nor the attach offers %s", l.Role, l.Address, capability)
	}
}

// Temporary creates a destination with the capability "temporary-queue" or "temporary-topic" and returns its address.
func (s *Session) Temporary(capability amqp.Symbol) string {
	s.Conn.T.Helper()
	l := s.RequestTemporary(capability)
	l.ExpectAttached()
	return l.Answer.Target.Address.V
}

// RequestTemporary is [Session.Temporary] for a request that may be refused. It returns the creating link.
func (s *Session) RequestTemporary(capability amqp.Symbol) *Sender {
	s.Conn.T.Helper()
	const deleteOnClose = uint64(0x2b)
	return s.Sender(Named, fmt.Sprint("a ", capability), func(a *amqp.Attach) {
		a.Target = &amqp.Target{
			Dynamic: true, ExpiryPolicy: "link-detach", Capabilities: Symbols(capability),
			DynamicNodeProperties: amqp.AppendValue(nil, amqp.Map{
				{Key: amqp.Symbol("lifetime-policy"), Value: amqp.Described{Descriptor: deleteOnClose, Value: amqp.List{}}},
			}),
		}
	})
}

// WithCapability names the type of the destination in the link's source or target.
func WithCapability(capability amqp.Symbol) LinkOption {
	return func(a *amqp.Attach) {
		if a.Role == amqp.RoleReceiver {
			a.Source.Capabilities = Symbols(capability)
		} else if a.Target.Address.Set {
			a.Target.Capabilities = Symbols(capability)
		}
	}
}

// ExpectDetach waits until the peer has ended the link with one of the conditions.
func (l *Link) ExpectDetach(conditions ...amqp.Symbol) {
	l.T.Helper()
	l.Conn.Await("the detach of "+l.Address, func() bool { return l.PeerDetach != nil })
	if err := l.PeerDetach.Error; err == nil || !slices.Contains(conditions, err.Condition) {
		l.T.Fatalf("%s for %q: detached with %v, want one of %v", l.Role, l.Address, err, conditions)
	}
}

// StartSubscribing sends the attach of a subscriber, and does not wait for the answer.
func StartSubscribing(s *Session, topic string, options ...LinkOption) *Receiver {
	attach := &amqp.Attach{Role: amqp.RoleReceiver, Source: &amqp.Source{Address: amqp.Some(topic)}, Target: &amqp.Target{}}
	for _, option := range options {
		option(attach)
	}
	r := &Receiver{}
	s.Conn.Do(func() { r.Link = s.SendAttach(topic, attach) })
	return r
}

// BeginTemporaryQueue asks for a temporary queue, and does not wait for the answer.
func (s *Session) BeginTemporaryQueue() *Link {
	a := SenderAttach()
	a.Target.Dynamic, a.Target.Capabilities = true, Symbols("temporary-queue")
	return Locked(s.Conn, func() *Link { return s.SendAttach("a temporary queue", a) })
}

// AskForBroker makes the answer to an attach show whether a broker is behind it (QUEUE 7.8).
func AskForBroker(a *amqp.Attach) { a.DesiredCapabilities = Symbols("SHARED-SUBS") }

// HasBroker reports the answer to [AskForBroker].
func (l *Link) HasBroker() bool { return l.Answer.OfferedCapabilities.HasSymbol("SHARED-SUBS") }
