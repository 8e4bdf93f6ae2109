package broker

import (
	"fmt"
	"slices"
	"strings"

	"qdrouter/amqp"
	"qdrouter/broker/queue"
	"qdrouter/internal/queuelink"
)

// A logPeer identifies the remote end of a link to a replication log (a replicationSource),
// normally another site's bridge, so that its access can be checked.
type logPeer struct {
	queuelink.Origin
	conn   *conn
	linkID string // shared by the two links of a bridge; "" for other links
}

// logPeer returns the identity of the peer of a link to a replication log, for access checks. a is
// nil for an anonymous sender.
func (c *conn) logPeer(a *amqp.Attach) *logPeer {
	p := &logPeer{conn: c}
	if visitor, ok := c.guard.(interface{ Origin() queuelink.Origin }); ok {
		p.Origin = visitor.Origin()
	}
	if a != nil {
		_, p.linkID = queuelink.ParseBridgeLinkName(a.Name)
		if c.uplink {
			p.Origin, _ = queuelink.CutOrigin(a.Properties)
		}
	}
	return p
}

// admitToLog returns an error if n is a replicationSource to which the link may not attach.
// Otherwise it returns the link's peer, or nil if n is not a replicationSource. forClient means
// that a router attached the link for a client, which is always refused.
func (c *conn) admitToLog(n *node, a *amqp.Attach, forClient bool) (*logPeer, *amqp.Error) {
	if n.log == nil {
		return nil, nil
	}
	p := c.logPeer(a)
	if forClient { // the link came through the queue directory, which a bridge does not use
		return nil, errNotTheBridge(n, "a queue client")
	}
	return p, p.authorize(n)
}

// anyPeer is the bridgeUser of a source whose bridge has no identity, as behind autolinks.
const anyPeer = "*"

// authorize returns an error unless the peer matches the bridgeUser or bridgeRouter of the source
// n. A source without them admits the broker of any router, and a bridge that connects as a manager, who
// could set bridgeUser anyway. A broker without a router cannot identify its peers, and then admits all.
func (p *logPeer) authorize(n *node) *amqp.Error {
	switch access := n.q.Definition.Access; {
	case access == queue.Access{} && (p.Broker != "" || (p.Manages && p.linkID != "") || p.conn.b.opts.Router == ""):
		return nil
	case p.Broker != "" && access.Routers != "" && slices.Contains(strings.Split(access.Routers, ","), p.Router):
		return nil
	case access.User == anyPeer || (p.User != "" && p.User == access.User):
		return nil
	}
	return errNotTheBridge(n, p.String()+", which its bridgeRouter and bridgeUser do not name: set one of them at the source")
}

// namesBridge reports whether the settings of a source single out its bridge.
func namesBridge(access queue.Access) bool {
	return access != queue.Access{} && access.User != anyPeer && access.User != "anonymous"
}

// authorizeHandover returns an error if the peer, which has passed authorize, may not request that
// queues be handed over to their replicas. If the source does not name its bridge, only the peer
// that is receiving its events may. A broker without a router allows any peer.
func (p *logPeer) authorizeHandover(k *core, n *node) *amqp.Error {
	if namesBridge(n.q.Definition.Access) || k.opts.Router == "" {
		return nil
	}
	for l := range n.receivers {
		if r := l.logPeer; !l.consumer.Browse && ((r.conn == p.conn && r.Origin == p.Origin) || (r.linkID != "" && r.linkID == p.linkID)) {
			return nil
		}
	}
	return errNotTheBridge(n, p.String())
}

// expelUnauthorized detaches the links to a replication log whose peers no longer match its
// bridgeUser or bridgeRouter after an update.
func (g *replicationLog) expelUnauthorized(k *core) {
	for _, l := range g.n.senders {
		if e := l.logPeer.authorize(g.n); e != nil {
			l.detachWithError(k, e)
		}
	}
	for l := range g.n.receivers {
		if e := l.logPeer.authorize(g.n); e != nil {
			l.detachWithError(k, e)
		}
	}
}

func errNotTheBridge(n *node, peer string) *amqp.Error {
	return &amqp.Error{Condition: amqp.ErrCondUnauthorizedAccess,
		Description: fmt.Sprintf("the replicationSource %q serves only its bridge, and not %s", n.q.Definition.Name, peer)}
}

func errNotAllowed(format string, args ...any) *amqp.Error {
	return &amqp.Error{Condition: amqp.ErrCondNotAllowed, Description: fmt.Sprintf(format, args...)}
}
