package router

import "qdrouter/amqp"

// A JMS client sends a delayed message only on a link that offers DELAYED_DELIVERY. An anonymous link, which every JMSContext uses,
// offers it while the network has queues. It must then refuse a delayed message for any other address, which would deliver it at once.

const capDelayedDelivery = "DELAYED_DELIVERY"

var delayedDeliveryCapability = amqp.Raw(amqp.AppendSymbol(nil, capDelayedDelivery))

// offerDelays adds the capability to the reply for a client's anonymous link that asks for it.
func (r *core) offerDelays(l *link, a, reply *amqp.Attach) {
	anonymous := l.in != nil && a.Coordinator == nil && (a.Target == nil || (a.Target.Address.V == "" && !a.Target.Dynamic))
	if anonymous && l.conn.servesClients() && r.queues.inUse.Load() && a.DesiredCapabilities.HasSymbol(capDelayedDelivery) {
		reply.OfferedCapabilities = delayedDeliveryCapability
		l.in.offersDelays.Store(true)
	}
}

// refuseStrayDelay refuses an anonymous message whose link has promised a delay that its address cannot apply.
func (m *message) refuseStrayDelay() {
	if m.route != nil || m.refusal != nil || !m.in.offersDelays.Load() || !m.sections.Present() {
		return
	}
	it, _ := amqp.IterMap(m.sections.Value(m.payload))
	for key, value, ok := it.Next(); ok; key, value, ok = it.Next() {
		if name, _ := key.Text(); !value.IsNull() && (string(name) == "x-opt-delivery-time" || string(name) == "x-opt-delivery-delay") {
			m.refusal = rejectDelay
		}
	}
}

var rejectDelay = amqp.Raw(amqp.AppendRejected(nil, &amqp.Error{
	Condition: amqp.ErrCondNotImplemented, Description: "the message has a delivery delay, which needs an embedded queue or topic at its address"}))
