package catalog

import (
	"fmt"
	"maps"
	"slices"
	"time"

	"qdrouter/address"
	"qdrouter/internal/base/safetext"
	"qdrouter/internal/directory"
	"qdrouter/internal/problem"
	"qdrouter/internal/queuelink"
	"qdrouter/router/internal/incident"
	"qdrouter/router/internal/succession"
)

// This file decides which of an edge router's records its interior router uses (QUEUE 2.10).

// isBareWildcard reports whether a name is a wildcard, and not a declared subscription to one. A
// broker that lists it gets the wildcard's subscribers, but not its publishes.
func isBareWildcard(name string) bool {
	if _, subscription, declared := queuelink.SplitDeclared(name); declared {
		name = subscription
	}
	return queuelink.IsWildcard(name)
}

// ApplyEdgeUpdate applies the records that an edge router has sent.
func (c *Catalog) ApplyEdgeUpdate(body any, conn Conn) {
	c.checkNamesake(conn)
	c.eachRecord(body, c.edgeRecordHandler(conn))
}

// edgeRecordHandler returns a function that applies records of an edge router, as far as it may
// state them. It notes a refusal as a failure.
func (c *Catalog) edgeRecordHandler(conn Conn) func(rec queuelink.Record, added bool) {
	who, held := conn.Principal(), c.namesakes[conn]
	sponsor, id, rights := who.Trust.Sponsor(), who.Container, who.Rights
	var allowance *directory.Allowance
	if sponsor != "" {
		allowance = c.names.AllowanceOf(sponsor, id)
	}
	return func(rec queuelink.Record, added bool) {
		owner, broker := rec.Host.Names()
		var reason, name string
		switch key, named := directory.KeyOf(rec); {
		case rec.Kind == queuelink.BrokerPath: // any edge router may state this record, because it grants nothing
		case rec.Kind.OfExternal():
			if !StatesExternal(conn) || rec.Kind == queuelink.DispatchRouter || (rec.Host != "" && owner != id) {
				return
			}
		case rec.Host != "" && (owner != id || rec.Host != queuelink.NewHost(owner, broker)), key.Name != rec.Name:
			return // the record is about another router's broker, or is not in normal form
		case rec.Kind == queuelink.NeedsWaypoint && sponsor != "":
			c.noteRestrictedNeed(conn, rec.Name, added)
			return
		case rec.Kind == queuelink.NeedsWaypoint:
			c.setOrigin(rec, origin{kind: originEdge, peer: conn}, added)
			return
		case sponsor != "" && !named && rec.Kind != queuelink.Online && !rec.Kind.OfSite():
			return // a restricted edge router may not mark a name as shared, or announce a list
		case rec.Kind == queuelink.Temporaries && rights != nil:
			return // the limits of its group must not apply to the temporary queues of other routers' clients
		case !added:
		case sponsor != "" && (len(rec.Host) > directory.MaxSponsoredHostBytes || safetext.Escape(id+":"+broker) != id+":"+broker):
			reason = fmt.Sprintf("the id of an edge router under a policy and the name of its broker must be printable UTF-8, and take at most %d bytes "+
				"when percent-encoded", directory.MaxSponsoredHostBytes)
		case rec.Kind.OfSite():
			if sponsor != "" && held == nil && !c.subscriptions.charge(sponsor, rec) {
				reason = fmt.Sprintf("all edge routers of a user under a policy may report durable subscriptions that take %d MiB", maxSiteRecordBytes>>20)
			}
		case sponsor != "" && address.CheckSize(rec.Name) != nil:
			reason = address.ErrTooLong.Error()
		case sponsor != "" && named && !key.Template && isBareWildcard(rec.Name):
			reason, name = "a restricted edge router may host a wildcard only with its template", rec.Name
		case rights != nil && rights.IsHub != nil && !who.MayHost(rec):
			reason, name = fmt.Sprintf("%s, and case matters: '%s.'", problem.SiteNameRule, id), rec.Name
		case !who.MayHost(rec):
			reason, name = "an edge router may host only queues that are among the sources and the targets, or else the hostedAddresses, of "+rights.Group, rec.Name
			if key.Template {
				reason += ": for a template, the targets and the sources must have its prefix and every name that continues it, as PREFIX* does"
			}
		case held != nil:
		case sponsor != "" && !allowance.Take(rec):
			reason = fmt.Sprintf("an edge router under a policy may have %d brokers and %d queues, topics and templates, and all edge routers of "+
				"its user may have %d brokers and %d names that take %d MiB, where wildcards count for more", directory.MaxSponsoredBrokers, directory.MaxSponsoredNames,
				directory.MaxBrokersOfSponsor, directory.MaxNamesOfSponsor, directory.MaxSponsoredNameBytes>>20)
		}
		switch {
		case reason != "":
			conn.NoteFailure(incident.LinkRefused, reason, name)
		case held != nil:
			held.set(rec, added)
		default:
			if sponsor != "" && added && !rec.Kind.OfSite() {
				c.sponsorHost(sponsoredHost{conn, rec.Host})
			}
			c.setOrigin(rec, origin{kind: originEdge, peer: conn}, added)
		}
	}
}

// A sponsoredHost is a broker of an edge router that policy does not trust to publish its own list
// of queue and topic names. This router writes and announces the list for it.
type sponsoredHost struct {
	conn Conn
	host queuelink.Host
}

// sponsorHost starts to announce the list of a restricted edge router's broker. After a
// reconnection the list already exists, so no change to it would trigger the announcement.
func (c *Catalog) sponsorHost(key sponsoredHost) {
	if c.sponsored[key.conn] == nil {
		c.sponsored[key.conn] = map[queuelink.Host]*queuelink.Record{}
	}
	if c.sponsored[key.conn][key.host] == nil {
		c.sponsored[key.conn][key.host] = &queuelink.Record{}
		c.announceSponsoredHost(key)
	}
}

// announceSponsoredHost updates the record that announces the list of a restricted edge router's
// broker, and reports whether the list exists.
func (c *Catalog) announceSponsoredHost(key sponsoredHost) bool {
	a, exists := c.names.Announcement(directory.Source{Host: key.host, Sponsor: sponsorOf(key.conn)}.ID())
	rec := c.sponsored[key.conn][key.host]
	*rec = c.announce(*rec, a, key.host, origin{kind: originEdge, peer: key.conn})
	return exists
}

// announceSponsored updates the records that announce the lists of restricted edge routers, after
// the lists in stamped have changed. The list of another router with the same id is a conflict.
func (c *Catalog) announceSponsored(stamped []directory.Header) {
	for _, h := range stamped {
		router, _ := h.Host.Names()
		for conn := range c.neighbours[router] {
			if sponsorOf(conn) != "" {
				c.checkNamesake(conn)
			}
			if key := (sponsoredHost{conn, h.Host}); c.sponsored[conn][h.Host] != nil && !c.announceSponsoredHost(key) {
				delete(c.sponsored[conn], h.Host)
			}
		}
	}
}

// edgeLost forgets the state of an edge router whose connection has ended, and takes its brokers
// offline.
func (c *Catalog) edgeLost(conn Conn) {
	if held := c.namesakes[conn]; held != nil {
		held.stop()
		delete(c.namesakes, conn)
	}
	delete(c.restricted, conn)
	delete(c.sponsored, conn)
	c.originLost(origin{kind: originEdge, peer: conn})
}

// A namesake is an edge router whose id belongs to another router. Its records are held back until
// that is no longer so.
type namesake struct {
	records map[queuelink.Record]struct{}
	space   int // the bytes that further records may take
	stop    stopFunc
}

const (
	// namesakeInterval is how often an edge router with another router's id is checked again.
	namesakeInterval = time.Second
	// namesakeSpace is the bytes allowed for the held-back records of an edge router that has
	// another router's id. Each record counts as its host, its name and heldRecordOverhead.
	namesakeSpace      = 8 * directory.MaxSponsoredNameBytes
	heldRecordOverhead = 64
)

func (n *namesake) set(rec queuelink.Record, added bool) {
	size := len(rec.Host) + len(rec.Name) + heldRecordOverhead
	switch _, has := n.records[rec]; {
	case added && !has && size <= n.space:
		n.records[rec], n.space = struct{}{}, n.space-size
	case !added && has:
		delete(n.records, rec)
		n.space += size
	}
}

// idConflict says why an edge router's id belongs to another router, or returns "".
func (c *Catalog) idConflict(conn Conn) string {
	id, sponsor := conn.Principal().Container, sponsorOf(conn)
	if n := c.host.Node(id); n != nil && (sponsor != "" || isReachable(n)) {
		return fmt.Sprintf("an edge router has the id of the interior router %s, so its queues are ignored: give it a unique id", id)
	}
	if sponsor == "" {
		return ""
	}
	const ignored = "an edge router under a policy has the id of another router, so its queues are ignored: give it a unique id"
	if rival := c.names.Rival(sponsor, id); rival != "" {
		return fmt.Sprintf("%s or, if %v is gone permanently, run: %s", ignored, rival, ForgetCommand(rival))
	}
	for host := range c.hostsOfRouter[id] {
		if c.isOnlineUnsponsored(host) {
			return ignored
		}
	}
	return ""
}

// Rival returns a broker that the network knows under a router id, and that does not belong to the
// user and group of a restricted edge router. It returns "" if there is none.
func (c *Catalog) Rival(conn Conn, id string) queuelink.Host {
	return c.names.Rival(sponsorOf(conn), id)
}

// HandOver gives a restricted edge router the offline brokers that its id has under another user or
// group, if policy assigns it that id; see [directory.Directory.HandOver]. It does not while the id is
// that of an interior router, or of a connected router of another user or group.
func (c *Catalog) HandOver(conn Conn) {
	who := conn.Principal()
	id, sponsor := who.Container, who.Trust.Sponsor()
	if sponsor == "" || who.TitleTo(id) != succession.Assigned || c.host.Node(id) != nil || c.names.Rival(sponsor, id) == "" {
		return
	}
	for other := range c.neighbours[id] {
		if sponsorOf(other) != sponsor {
			return
		}
	}
	c.change(func() { c.names.HandOver(sponsor, id, who.MayList) })
}

// isOnlineUnsponsored reports whether a broker is online through a router other than an edge router
// that policy restricts.
func (c *Catalog) isOnlineUnsponsored(host queuelink.Host) bool {
	return slices.ContainsFunc(c.records[queuelink.Record{Kind: queuelink.Online, Host: host}].origins, func(o origin) bool {
		if o.kind != originNode {
			return o.sponsor() == ""
		}
		return !o.unreachable() && !slices.ContainsFunc(c.names.SponsoredRecords(host), func(rec queuelink.Record) bool {
			s := c.records[rec]
			return s != nil && slices.Contains(s.origins, o)
		})
	})
}

// checkSponsorsOf checks for a duplicate router id at the restricted edge routers that have sent
// the Online record online.
func (c *Catalog) checkSponsorsOf(online queuelink.Record) {
	if s := c.records[online]; s != nil {
		for _, o := range slices.Clone(s.origins) {
			if o.sponsor() != "" {
				c.checkNamesake(o.conn())
			}
		}
	}
}

// checkNamesake stops using the records of an edge router if its id belongs to another router.
func (c *Catalog) checkNamesake(conn Conn) {
	if !c.isOwnEdge(conn) || c.namesakes[conn] != nil {
		return
	}
	reason := c.idConflict(conn)
	if reason == "" {
		return
	}
	conn.NoteFailure(incident.DuplicateRouter, reason, "")
	held, from := &namesake{records: map[queuelink.Record]struct{}{}, space: namesakeSpace}, origin{kind: originEdge, peer: conn}
	for _, rec := range c.recordsFrom(from) {
		held.set(rec, true)
		if rec.Kind == queuelink.Serves { // as a stale record, it would put the list online at the other router's broker
			c.setOrigin(rec, from, false)
		}
	}
	c.edgeLost(conn)
	c.namesakes[conn] = held
	c.watchNamesake(conn, held)
}

// watchNamesake applies an edge router's held-back records once no other router has its id.
func (c *Catalog) watchNamesake(conn Conn, held *namesake) {
	held.stop = c.host.After(namesakeInterval, func() {
		if c.HandOver(conn); c.idConflict(conn) != "" {
			c.watchNamesake(conn, held)
			return
		}
		delete(c.namesakes, conn)
		apply := c.edgeRecordHandler(conn)
		for _, rec := range slices.SortedFunc(maps.Keys(held.records), func(a, b queuelink.Record) int {
			return sendingOrder(a, true) - sendingOrder(b, true)
		}) {
			apply(rec, true)
		}
	})
}
