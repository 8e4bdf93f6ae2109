package router

// This file connects package meter to a connection between routers, and to the diagnosis of
// addresses (MG 7.10).

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"qdrouter/address"
	"qdrouter/internal/queuelink"
)

// ConnectionTraffic describes a connection between routers during the last few seconds.
type ConnectionTraffic struct {
	RoundTrip             time.Duration  // the round-trip time to the other router; 0 = unknown
	QueueingDelay         time.Duration  // the longest wait of a message for the network
	Sent, Received        int64          // bytes since the connection opened
	SendRate, ReceiveRate int64          // bytes a second
	Saturated             bool           // messages have waited for the network for most of the time
	Shares                []TrafficShare // the users of a saturated connection, largest share first
	Compression           string         // "deflate", "none", or "unsupported" by the peer
	Saved                 int64          // bytes that compression has taken off Sent and Received
}

// A TrafficShare is what one client sends to one address over a saturated connection.
type TrafficShare struct {
	Address               string // the destination address or queue; "" = unknown
	Container, User, Host string // the sending client; "" unless the client is at this router
	Rate                  int64  // bytes a second
	Limited               bool   // the connection's bandwidth slows this traffic
}

// A meteredUser identifies the traffic of one client to one address on a connection between
// routers; see TrafficShare.
type meteredUser struct {
	client  *Conn
	address string
}

// userOf returns the client and address to which the meter attributes a queued delivery.
func (out *outLink) userOf(it *queuedDelivery) (u meteredUser) {
	from := it.flow.conn
	if from != nil && from.opts.Role == RoleNormal {
		u.client = from
	}
	switch {
	case it.address != nil:
		u.address, _ = address.ProgramName(string(it.address.key))
	case out.leadsToBroker():
		u.address = out.brokerLink.queue
	case out.isRouted():
		u.address = out.pair.address()
	}
	if to, ok := queuelink.ParseAddress(cmp.Or(u.address, out.source)); ok {
		u.address = to.Queue
	}
	return u
}

// meterBytes advances the meter to now, and adds the bytes written and the bytes received since the
// last call.
func (lc *lockedConn) meterBytes(written int, now int64) {
	lc.meter.Advance(now)
	lc.meter.Count(int64(written), lc.unmetered.Swap(0))
}

// meterWait records that a connection to another router has become busy, when the first link starts
// to wait for its share of the bandwidth. It must be called before the link enters the scheduler.
func (lc *lockedConn) meterWait() {
	if lc.fair.serving == nil && !lc.fair.links.IsBusy() {
		lc.meter.Advance(lc.r.now())
		lc.meter.SetBusy(true)
	}
}

// traffic returns the recent traffic on a connection to another router, or nil for any other
// connection. It locks the connection.
func (c *Conn) traffic() *ConnectionTraffic {
	if !c.opts.Role.OfRouters() {
		return nil
	}
	lc := c.lock()
	lc.meterBytes(0, c.r.now())
	// Count the links that are still waiting: on a very slow network, they rarely get a fair turn.
	for e := range lc.fair.links.All {
		if out := e.Link; out.queue.n > 0 {
			lc.meter.Waited(out.userOf(out.queue.at(0)), 0, out.queue.at(0).place.Arrival)
		}
	}
	m := lc.meter.Read()
	lc.unlock()
	t := &ConnectionTraffic{RoundTrip: c.smoothedTrip(), QueueingDelay: m.Wait, Sent: m.Sent, Received: m.Received,
		SendRate: m.SendRate, ReceiveRate: m.ReceiveRate, Saturated: m.Saturated, Compression: c.compression(), Saved: c.bytesSaved.Load()}
	for u, part := range m.Users {
		share := TrafficShare{Address: u.address, Rate: part.Rate, Limited: part.Limited}
		if u.client != nil {
			share.Container, share.User, share.Host = u.client.ContainerID(), u.client.opts.User, u.client.opts.Host
		}
		t.Shares = append(t.Shares, share)
	}
	slices.SortFunc(t.Shares, func(a, b TrafficShare) int {
		return cmp.Or(cmp.Compare(b.Rate, a.Rate), cmp.Compare(a.Address, b.Address), cmp.Compare(a.Host, b.Host))
	})
	return t
}

// blameNetwork refines b, the reason why an address is blocked. If a saturated connection limits
// the address, and b is nil or only a symptom of the saturation, the result names that connection.
// Otherwise the result is b. Tenants read the text, so it says nothing about the connection's other
// users.
func (q *diagnosis) blameNetwork(key string, b *Blocked) *Blocked {
	name, ok := address.ProgramName(key)
	hasOtherCause := b != nil && b.Code != codeUnsettled && b.Code != codeNoCredit && b.Code != codeNotReading
	if !ok || hasOtherCause {
		return b
	}
	if q.limits == nil {
		q.limits = q.r.limitsByAddress()
	}
	c := q.limits[name]
	if c == nil || (b != nil && b.Connection != 0 && b.Connection != c.opts.ID) {
		return b
	}
	return &Blocked{Code: blockedSaturated, Connection: c.opts.ID, Router: q.r.opts.ID,
		Text: fmt.Sprintf("The network link from router %s to router %s is the limit", q.r.opts.ID, c.ContainerID())}
}

func (r *Router) limitsByAddress() map[string]*Conn {
	limits := map[string]*Conn{}
	for _, c := range r.allConns() {
		t := c.traffic()
		if t == nil {
			continue
		}
		for _, share := range t.Shares {
			if share.Limited {
				limits[share.Address] = c
			}
		}
	}
	return limits
}
