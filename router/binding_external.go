package router

import (
	"cmp"
	"fmt"
	"math/rand/v2"
	"slices"

	"qdrouter/amqp"
	"qdrouter/internal/queuelink"
	"qdrouter/router/internal/bindstate"
	"qdrouter/router/internal/external"
)

// This file has what differs in a binding to the queue of an external broker, which cannot resume a link (QUEUE 12.5).

// setExternal tells the forwarding path which kind of broker serves the binding.
func (b *queueBinding) setExternal() {
	defer b.client.conn.lock().unlock()
	if b.anonymous != nil {
		b.anonymous.external = b.External
	} else if d := b.client.direct; d != nil {
		d.external = b.External
	}
	if b.kept != nil {
		b.kept.SetExternal(b.External)
	}
}

// browses reports whether the client's link is a browser.
func (b *queueBinding) browses() bool {
	if b.requested != nil && b.External {
		return external.Browses(b.requested)
	}
	return b.requested != nil && b.requested.DistributionMode == "copy" && !b.Topic
}

// withoutRepeats keeps one router's hosts for each container id and address, so that a browser sees no message twice. It ignores endpoints.
func (b *queueBinding) withoutRepeats(hosts []queuelink.Host) []queuelink.Host {
	if !b.External || !b.browses() {
		return hosts
	}
	routerOf := map[string]string{}
	isRepeat := func(host queuelink.Host) bool {
		router, _ := host.Names()
		_, node := host.ExternalNode()
		routerOf[node] = cmp.Or(routerOf[node], router)
		return routerOf[node] != router
	}
	for _, x := range b.links {
		isRepeat(x.host)
	}
	return slices.DeleteFunc(hosts, isRepeat)
}

// inTurn rotates the external hosts of a sender, whose first and perhaps only message takes the first link with credit.
func (b *queueBinding) inTurn(hosts []queuelink.Host) []queuelink.Host {
	if !b.External || !b.isSender() || len(hosts) < 2 {
		return hosts
	}
	first := rand.IntN(len(hosts))
	return slices.Concat(hosts[first:], hosts[:first])
}

// externalCapabilities returns those that the reply to an attach offers. A relay passes on the broker's, and a sender is offered delayed
// delivery if all its brokers have that. far may be nil.
func (b *queueBinding) externalCapabilities(far *amqp.Attach) amqp.Raw {
	if b.Kind == bindstate.Relay {
		return far.OfferedCapabilities
	}
	delays := func(x *brokerLink) bool { return x.delays }
	lacksDelays := func(x *brokerLink) bool { return x.up && !x.delays }
	isDesired := b.pendingAttach.DesiredCapabilities.HasSymbol(queuelink.DelayedDelivery)
	if isDesired && slices.ContainsFunc(b.links, delays) && !slices.ContainsFunc(b.links, lacksDelays) {
		return amqp.AppendValue(nil, []amqp.Symbol{queuelink.DelayedDelivery})
	}
	return nil
}

// notePrivateEnd marks the path as failed if the attach has failed. After a refused message, it requests a separate session for the
// sender's next link.
func (x *brokerLink) notePrivateEnd(err *amqp.Error) {
	switch b := x.binding; {
	case !x.private || x.retired || b.Kind == bindstate.Relay:
	case !x.up:
		b.noteFailedPath(x.host)
	case b.isSender():
		defer b.client.conn.lock().unlock()
		b.terms.Isolated = external.RefusalIn(err) != nil && b.kept.Len() > 0
	}
}

// errBrowseEnded ends a browser whose private link has, because the next one would start at the head of the queue.
func (b *queueBinding) errBrowseEnded() *amqp.Error {
	return &amqp.Error{Condition: queuelink.Unavailable, Description: fmt.Sprintf("the browse is incomplete: the link to a broker of %q has ended", b.name)}
}
