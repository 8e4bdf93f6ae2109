package router

import "qdrouter/amqp"

// propFailoverList is the property of an open frame that lists other servers for the client (CFG L16).
const propFailoverList amqp.Symbol = "failover-server-list"

// keepVhostAtFailover adds the hostname of a client's open to each entry of the failover list in ours, if that hostname selects its
// vhost or tenant. A client otherwise opens its next connection with the other server's name, and so enters another vhost.
// policyVhost is the vhost whose policy applies to the client, or "". It reports whether it changed ours.
func keepVhostAtFailover(ours *amqp.ConnConfig, o *ConnOptions, policyVhost, hostname string) bool {
	if hostname == "" || o.PolicyVhost != "" || (!o.MultiTenant && policyVhost == "") {
		return false
	}
	decoded, _ := ours.Properties.Value()
	properties, _ := decoded.(amqp.Map)
	value, _ := properties.Get(propFailoverList)
	list, _ := value.(amqp.List)
	if len(list) == 0 {
		return false
	}
	for i, item := range list {
		if server, ok := item.(amqp.Map); ok {
			if _, named := server.Get("hostname"); !named {
				list[i] = append(server, amqp.MapEntry{Key: amqp.Symbol("hostname"), Value: hostname})
			}
		}
	}
	ours.Properties = amqp.AppendValue(nil, properties)
	return true
}
