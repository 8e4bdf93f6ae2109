package router

import (
	"cmp"

	"qdrouter/internal/queuelink"
)

// quotaUser returns the name under which brokers keep the quotas of the connection's client.
func (c *Conn) quotaUser() string {
	p := c.remote.Load()
	return queuelink.User(c.o.User, cmp.Or(string(p.tenant), p.policyVhost), hostOnly(c.o.Host))
}

// QuotaUser returns the name under which the broker keeps the quotas of an admitted client.
func (v *Visitor) QuotaUser() string {
	return queuelink.User(v.o.User, cmp.Or(string(v.tenant), v.admission.Vhost), hostOnly(v.o.Host))
}
