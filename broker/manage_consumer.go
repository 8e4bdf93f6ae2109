package broker

import (
	"fmt"

	"qdrouter/amqp"
	"qdrouter/internal/queuelink"
)

// ConsumerInfo identifies a consumer to an operator. A field is empty if the broker does not know it.
type ConsumerInfo struct {
	Router          string // where the client is connected
	Connection      uint64 // the identity of its connection at that router
	Container, Link string
	User            string // as for quotas, with its tenant
	Waypoint        bool   // it stands for all clients of the queue's waypoint
}

// String names the consumer in the log.
func (c ConsumerInfo) String() string {
	return fmt.Sprintf("link %q of container %q, connection %d of router %q, %s", c.Link, c.Container, c.Connection, c.Router, c.User)
}

// noteClient keeps what the router says about the client of a link that it attaches.
func (l *outLink) noteClient(a *amqp.Attach) {
	if l.forClient {
		l.client = queuelink.ParseClient(a.Properties)
	} else if l.s.c.uplink && !l.waypoint {
		o, _ := queuelink.CutOrigin(a.Properties)
		if o.Relayed {
			o = queuelink.Origin{}
		}
		l.client = queuelink.Client{Router: o.Router, Connection: o.Connection, Link: a.Name}.Shortened()
	}
}

func (l *outLink) describe(k *core) ConsumerInfo {
	c := l.client
	if conn := l.s.c; !conn.uplink {
		c = queuelink.Client{Router: k.opts.Router, Connection: conn.id, Container: conn.e.Remote.ContainerID, Link: l.e.Name}.Shortened()
	}
	return ConsumerInfo{c.Router, c.Connection, c.Container, c.Link, l.linkAccount.User(), l.waypoint}
}

// activeConsumer returns the queue's single active consumer, or nil if it has none.
func (n *node) activeConsumer(k *core) *ConsumerInfo {
	c := n.q.Active()
	if c == nil {
		return nil
	}
	info := c.Owner.(*outLink).describe(k)
	return &info
}
