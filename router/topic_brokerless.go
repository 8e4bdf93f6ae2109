package router

import (
	"bytes"

	"qdrouter/amqp"
	"qdrouter/internal/queuelink"
)

// An address without a broker keeps nothing and filters nothing. This file keeps the router from promising otherwise.

// ignoredRequests names what a receiver's source asks for that has no effect without a broker.
func ignoredRequests(s *amqp.Source) (list []string) {
	if s == nil {
		return nil
	}
	_, selector, noLocal, _ := queuelink.TopicFilters(s.Filter)
	if selector != "" {
		list = append(list, "selector")
	}
	if queuelink.IsDurable(s) {
		list = append(list, "durable subscription")
	}
	if queuelink.IsShared(s) {
		list = append(list, "shared subscription")
	}
	if noLocal {
		list = append(list, "no-local")
	}
	return list
}

// noteBrokerless records the ignored requests of a client's link. At a multicast address or an exchange, it also removes durability
// from the router's terminus in the reply.
func (c *lockedConn) noteBrokerless(l *link, at *addressEntry, reply *amqp.Attach) {
	if l.out != nil {
		l.out.ignored = ignoredRequests(reply.Source)
	}
	if at.dist != Multicast && at.exchange == nil {
		return
	}
	disclaim := func(durable *amqp.Opt[uint32], expiry *amqp.Symbol) {
		if durable.V != 0 || *expiry == "never" {
			*durable, *expiry = amqp.Opt[uint32]{}, amqp.ExpiryLinkDetach
		}
	}
	if l.out != nil && reply.Source != nil {
		disclaim(&reply.Source.Durable, &reply.Source.ExpiryPolicy)
	} else if l.in != nil && reply.Target != nil {
		disclaim(&reply.Target.Durable, &reply.Target.ExpiryPolicy)
	}
}

var brokerCapabilities = amqp.Raw(amqp.AppendValue(nil, []amqp.Symbol{
	"ANONYMOUS-RELAY", capStreaming, queuelink.SharedSubscriptions, queuelink.DelayedDelivery}))

// offerBrokerCapabilities adds the capabilities of embedded brokers to the router's open, if the network has one and the client asks
// for them. It reports whether the client may now expect delayed delivery.
func (c *lockedConn) offerBrokerCapabilities(o *amqp.Open) (delays bool) {
	delays = o.DesiredCapabilities.HasSymbol(queuelink.DelayedDelivery)
	if c.o.Role != RoleNormal || !c.r.core.queues.inUse.Load() || !(delays || o.DesiredCapabilities.HasSymbol(queuelink.SharedSubscriptions)) {
		return false
	}
	cfg := c.eng.Config()
	cfg.OfferedCapabilities = brokerCapabilities
	c.eng.SetConfig(cfg)
	return delays
}

// asksForDelay reports whether encoded message annotations state a delivery time or delay.
func asksForDelay(annotations amqp.Raw) bool {
	if !bytes.Contains(annotations, []byte("x-opt-delivery-")) {
		return false
	}
	it, err := amqp.IterMap(annotations)
	if err != nil {
		return false
	}
	for key, value, ok := it.Next(); ok; key, value, ok = it.Next() {
		if name, _ := key.Text(); !value.IsNull() && (string(name) == "x-opt-delivery-time" || string(name) == "x-opt-delivery-delay") {
			return true
		}
	}
	return false
}

var rejectDelayed = rejection(amqp.ErrCondNotImplemented, "delayed delivery needs an embedded queue or topic, and the message's address is neither")
