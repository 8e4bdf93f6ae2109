package catalog

import (
	"time"

	"qdrouter/address"
	"qdrouter/internal/queuelink"
)

// This file serves networks with routers of Qpid Dispatch, which have no directory. They pass on
// records as ordinary addresses, but no lists.

// hasDispatchNeighbour reports whether a router that exchanges no lists is connected.
func (c *Catalog) hasDispatchNeighbour() bool { return c.dispatchNeighbours > 0 }

// checkDispatchNeighbours asks the network to make all queues reachable by ordinary message routing
// while a neighbour is Qpid Dispatch, which exchanges no lists of names. Such a router cannot
// say which queues it and the routers behind it need.
func (c *Catalog) checkDispatchNeighbours() {
	c.setOrigin(waypointRecord(""), origin{}, c.inUse.Load() && c.hasDispatchNeighbour())
}

// capableRecord returns the record by which an interior router says that it exchanges the brokers'
// lists of names, as Qpid Dispatch does not.
func capableRecord(router string) queuelink.Record {
	return queuelink.Record{Kind: queuelink.Capable, Host: queuelink.NewHost(router, "")}
}

// decidesSharing reports whether the origin o is trusted when it says, by an External record, that
// a queue's address also has another destination. Qpid Dispatch advertises a record for any consumer
// of its address, so checkExternal treats its record like an unexplained consumer.
func (c *Catalog) decidesSharing(o origin) bool {
	switch o.kind {
	case originNode:
		return c.records[capableRecord(o.node().ID())] != nil
	case originEdge:
		return o.conn().ExchangesLists()
	}
	return true
}

// IsTemplateRoute reports whether the link route with a key is that of a template.
func (c *Catalog) IsTemplateRoute(key address.Key) bool {
	_, pattern, _ := key.Route()
	prefix, ok := queuelink.PrefixOf(pattern)
	return ok && c.names.IsTemplateRoute(prefix)
}

const (
	// staleGrace is the time that a broker has to advertise its queues again after it comes back
	// online.
	staleGrace = 5 * time.Second
	// staleSweepInterval is how often stale records are compared with the lists.
	staleSweepInterval = time.Minute
)

// watchStale purges a broker's stale records once the broker has been reachable for staleGrace
// without a break.
func (c *Catalog) watchStale(host queuelink.Host) {
	stop, hasStale := c.stale[host]
	switch reachable := c.IsOnline(host); {
	case hasStale && reachable && stop == nil:
		c.stale[host] = c.host.After(staleGrace, func() {
			delete(c.stale, host)
			for rec := range c.staleOf[host] {
				c.setOrigin(rec, origin{kind: originStale}, false)
			}
		})
	case !reachable && stop != nil:
		stop()
		c.stale[host] = nil
	}
}

// purgeUnsupported removes the stale records that no list agrees with any more.
func (c *Catalog) purgeUnsupported() {
	for _, records := range c.staleOf {
		for rec := range records {
			if !c.names.Supports(rec) {
				c.setOrigin(rec, origin{kind: originStale}, false)
			}
		}
	}
	for host, stop := range c.stale {
		if stop == nil && c.staleOf[host] == nil {
			delete(c.stale, host)
		}
	}
}

func (c *Catalog) scheduleStaleSweep() {
	if c.staleSweep == nil && len(c.stale) > 0 {
		c.staleSweep = c.host.After(staleSweepInterval, func() {
			c.staleSweep = nil
			c.purgeUnsupported()
			c.scheduleStaleSweep()
		})
	}
}
