package gate

import (
	"fmt"
	"strings"

	"qdrouter/address"
	"qdrouter/amqp"
	"qdrouter/internal/queuelink"
)

// This file has the rules about subscriptions: whose they are, and which topics they may get
// (QUEUE 7.10, 7.11, 7.13).

// MayHoldClientID reports whether the peer may hold a client id.
func (who Principal) MayHoldClientID(id string) bool {
	r := who.Rights
	return r == nil || r.ClientIDs == nil || r.ClientIDs.HasText(id, who.User)
}

// ListsClientID reports whether the clientIds of a client's group list its container id. It may
// then use that id's subscriptions, whichever user they belong to.
func (who Principal) ListsClientID() bool {
	return who.Rights != nil && who.Rights.ClientIDs != nil && who.MayHoldClientID(who.Container)
}

// checkClientID refuses a receiver that names a durable or shared subscription under a client id
// that policy does not allow. routed means that a link route takes the link. A link route appends
// the container id to the link's name, where the broker ignores it for a shared subscription, so
// the subscription's name is checked instead.
func (who Principal) checkClientID(a *amqp.Attach, routed bool) *Denial {
	if who.Rights.ClientIDs == nil || a.Role != amqp.RoleReceiver {
		return nil
	}
	source := a.Source
	if source == nil {
		source = queuelink.ResumingSource(a)
	}
	client := queuelink.TopicClient{Container: who.Container, Name: queuelink.SubscriptionName(a.Name, source)}
	if queuelink.Reserved(source.Address.V) { // an edge router's broker link, which names its client only if it leads to a topic
		client = queuelink.ParseTopicClient(a.Properties)
		if client == (queuelink.TopicClient{}) {
			return nil
		}
	}
	what, id := "client id", client.Container
	if queuelink.IsGlobal(source) || (routed && queuelink.IsShared(source)) {
		what, id = "subscription name", client.Name
	}
	if (!queuelink.IsDurable(source) && !queuelink.IsShared(source)) || who.Rights.ClientIDs.HasText(id, who.User) {
		return nil
	}
	return &Denial{
		Err:     &amqp.Error{Condition: amqp.ErrCondUnauthorizedAccess, Description: fmt.Sprintf("link disallowed by local policy: this user may not use the %s %q", what, id)},
		Setting: "clientIds", LogSubject: "receiver link '" + source.Address.V + "'", LogSuffix: " based on " + what + " '" + id + "'",
	}
}

// OwnsNames reports whether parts validly divides a routed subscriber's link name, and none of the
// subscription names that they yield can belong to a client id that policy denies the peer.
func (who Principal) OwnsNames(parts queuelink.NameParts, name string) bool {
	if _, _, ok := parts.Names(name); !ok {
		return false
	}
	rights := who.Rights
	return rights == nil || rights.ClientIDs == nil ||
		(!strings.Contains(name[:parts.Link], "@") && who.MayHoldClientID(name[parts.Link+1:parts.Client]))
}

// MayReceiveFrom reports whether policy lets the client receive from the topic of a subscription
// that a broker has found.
func (who Principal) MayReceiveFrom(found *amqp.Source) bool {
	return who.Rights == nil || who.Rights.Sources.Has(strings.TrimPrefix(found.Address.V, string(who.Tenant)), who.User)
}

// Grant returns which of the topics that match the wildcard name the peer may receive from. name
// includes the tenant prefix.
func (who Principal) Grant(name string) queuelink.Grant {
	if who.Rights == nil {
		return queuelink.GrantOf(name, who.Tenant, nil, true, who.User)
	}
	return queuelink.GrantOf(name, who.Tenant, who.Rights.Sources, false, who.User)
}

// A wildcard among the sources is not enough for a guarded queue: a declared subscription
// (QUEUE 7.13), or a default dead-letter queue (QUEUE 3.19). Other addresses may have such names
// too, so the gate only marks the link. It is refused when the name is known as such a queue, which
// may be after the attach.

// LacksGuarded reports whether policy refuses an attach if its address is a guarded queue.
func (who Principal) LacksGuarded(a *amqp.Attach) bool {
	return who.Rights != nil && a.Role == amqp.RoleReceiver && who.lacksGuarded(address.Plain(RequestedAddress(a)))
}

func (who Principal) lacksGuarded(name string) bool {
	return queuelink.LacksDeclared(who.Rights.Sources, name, who.User) || who.Rights.LacksDeadLetters(name, who.User)
}

// DenyGuarded returns the denial of a link that lacks the right to a guarded queue.
func DenyGuarded(name string) *Denial {
	subject := "receiver link '" + name + "'"
	if queuelink.DeadLetterSource(name) != "" {
		return &Denial{ErrUnauthorized, "a dead-letter queue needs its source, or its exact name, among the sources", subject, ".  A dead-letter queue needs its source or its exact name"}
	}
	return &Denial{ErrUnauthorized, "a declared subscription needs an item with '::' among the sources", subject, ".  A declared subscription needs an item with '::'"}
}

// allowsDeclaredWildcard reports false if an address is that of a declared wildcard subscription,
// and the sources or targets neither list it nor allow all its topics. A message that is sent there
// may name any topic as its own.
func (who Principal) allowsDeclaredWildcard(list *address.List, name string) bool {
	topic, _, ok := queuelink.SplitDeclared(name)
	if !ok || !queuelink.IsWildcard(topic) || list.HasExactly(name) {
		return true
	}
	exact, covered := list.Covers(address.Pattern(topic), who.User)
	return covered && exact <= max(0, int(queuelink.Grant(0).ExactBytes(string(who.Tenant)+topic))-len(who.Tenant))
}
