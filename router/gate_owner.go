package router

import (
	"fmt"
	"strings"

	"qdrouter/address"
	"qdrouter/amqp"
	"qdrouter/internal/queuelink"
)

// This file has the gate's rules about who owns a temporary node or a subscription (QUEUE 7.10, 8.6).

// An ownerMark is the random text that starts the names of all temporary nodes of one connection.
type ownerMark [9]byte

func (m ownerMark) String() string { return string(m[:]) }

// checkOwnership refuses a client's receiver at another connection's temporary queue or topic. A restricted client may not share another
// connection's dynamic source either. The error is that of a node that does not exist, which JMS reports as an invalid destination.
func (c *Conn) checkOwnership(a *amqp.Attach, name address.Name) *denial {
	if a.Role != amqp.RoleReceiver || !c.servesClients() {
		return nil
	}
	foreign := queuelink.IsOwned(name.String()) && !strings.HasPrefix(name.String(), address.Temporary+c.ownerMark.String())
	if !foreign && c.remote.Load().restricted() {
		if at := c.r.entryAt(name); at != nil && at.isDynamicSource() {
			f := at.fwd.Load()
			foreign = f.outs.len() > 0 && f.consumerOn(c) == nil
		}
	}
	if foreign {
		return &denial{err: queuelink.NotOwner(name.String())}
	}
	return nil
}

// checkClientID refuses a receiver that names a durable or shared subscription which policy does not give to the principal. routed says
// that a link route takes the link. That appends the container id to the link's name, where a shared subscription's broker does not read it.
func (who *principal) checkClientID(a *amqp.Attach, routed bool) *denial {
	if who.rights.ClientIDs == nil || a.Role != amqp.RoleReceiver {
		return nil
	}
	source := a.Source
	if source == nil {
		source = queuelink.ResumingSource(a)
	}
	client := queuelink.TopicClient{Container: who.container, Name: queuelink.SubscriptionName(a.Name, source)}
	if queuelink.Reserved(source.Address.V) { // an edge router's link for its client, which has no name at a queue
		if client = queuelink.ParseTopicClient(a.Properties); client == (queuelink.TopicClient{}) {
			return nil
		}
	}
	what, id := "client id", client.Container
	if queuelink.IsGlobal(source) || (routed && queuelink.IsShared(source)) {
		what, id = "subscription name", client.Name
	}
	if (!queuelink.IsDurable(source) && !queuelink.IsShared(source)) || who.rights.ClientIDs.HasText(id, who.user) {
		return nil
	}
	return &denial{
		err:     &amqp.Error{Condition: amqp.ErrCondUnauthorizedAccess, Description: fmt.Sprintf("link disallowed by local policy: this user may not use the %s %q", what, id)},
		setting: "clientIds", logSubject: "receiver link '" + source.Address.V + "'", logSuffix: " based on " + what + " '" + id + "'",
	}
}
