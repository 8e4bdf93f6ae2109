package broker

import (
	"qdrouter/amqp"
	"qdrouter/broker/queue"
	"qdrouter/internal/queuelink"
)

// lifetimePolicies has the descriptors of the lifetimes of dynamic nodes (AMQP 1.0 part 3 §3.5.10 to §3.5.13).
var lifetimePolicies = map[queue.Lifetime]uint64{
	queue.WithLink:               amqp.CodeDeleteOnClose,
	queue.WithoutLinks:           amqp.CodeDeleteOnNoLinks,
	queue.WithoutMessages:        amqp.CodeDeleteOnNoMessages,
	queue.WithoutLinksOrMessages: amqp.CodeDeleteOnNoLinksOrMessages,
}

// parseLifetime reads the lifetime-policy of dynamic-node-properties. A missing or unknown policy gives WithLink.
func parseLifetime(properties amqp.Raw) queue.Lifetime {
	code, _ := amqp.StateCode(queuelink.Lookup(properties, "lifetime-policy"))
	for lifetime, descriptor := range lifetimePolicies {
		if code == descriptor {
			return lifetime
		}
	}
	return queue.WithLink
}

// dynamicProperties returns the dynamic-node-properties with which the broker answers those that the creator of n has asked for.
func (n *node) dynamicProperties(asked amqp.Raw) amqp.Raw {
	return queuelink.NodeProperties(asked, lifetimePolicies[n.q.Definition.Lifetime])
}
