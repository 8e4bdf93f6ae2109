package router

import (
	"fmt"
	"maps"
	"slices"
	"time"

	"qdrouter/address"
	"qdrouter/internal/base/safetext"
	"qdrouter/internal/directory"
	"qdrouter/internal/queuelink"
)

// This file decides which of an edge router's records its interior router uses (QUEUE 2.10).

// isBareWildcard reports whether a name is a wildcard, and not a declared subscription to one. A broker that lists it gets the wildcard's
// subscribers, but not its publishes.
func isBareWildcard(name string) bool {
	if _, subscription, declared := queuelink.SplitDeclared(name); declared {
		name = subscription
	}
	return queuelink.IsWildcard(name)
}

// applyEdgeUpdate applies the records that an edge router has sent.
func (d *queueDirectory) applyEdgeUpdate(body any, c *Conn) {
	d.checkNamesake(c)
	d.eachRecord(body, d.edgeRecordHandler(c))
}

// edgeRecordHandler returns a function that applies records of an edge router, as far as it may state them. It notes a refusal as a failure.
func (d *queueDirectory) edgeRecordHandler(c *Conn) func(rec queuelink.Record, added bool) {
	sponsor, id, rights, held := c.sponsor(), c.ContainerID(), c.remote.Load().rights, d.namesakes[c]
	var allowance *directory.Allowance
	if sponsor != "" {
		allowance = d.names.AllowanceOf(sponsor, id)
	}
	return func(rec queuelink.Record, added bool) {
		owner, broker := rec.Host.Names()
		var reason, name string
		switch key, named := directory.KeyOf(rec); {
		case rec.Host != "" && (owner != id || rec.Host != queuelink.NewHost(owner, broker)), key.Name != rec.Name:
			return // it is another router's, or not in normal form
		case rec.Kind == queuelink.NeedsWaypoint && sponsor != "":
			d.noteRestrictedNeed(c, rec.Name, added)
			return
		case rec.Kind == queuelink.NeedsWaypoint:
			d.setOrigin(rec, recordOrigin{kind: originEdge, conn: c}, added)
			return
		case sponsor != "" && !named && rec.Kind != queuelink.Online:
			return // it may not share a name or claim a list
		case rec.Kind == queuelink.Temporaries && rights != nil:
			return // the limits of its group must not apply to the temporary queues of other routers' clients
		case !added:
		case sponsor != "" && (len(rec.Host) > directory.MaxSponsoredHostBytes || safetext.Escape(id+":"+broker) != id+":"+broker):
			reason = fmt.Sprintf("the id of an edge router under a policy and the name of its broker must be printable UTF-8, and take at most %d bytes "+
				"when percent-encoded", directory.MaxSponsoredHostBytes)
		case sponsor != "" && address.CheckSize(rec.Name) != nil:
			reason = address.ErrTooLong.Error()
		case sponsor != "" && named && !key.Template && isBareWildcard(rec.Name):
			reason, name = "a restricted edge router may host a wildcard only with its template", rec.Name
		case !c.principal().MayHost(rec):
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
			d.noteEdgeFailure(c, LinkRefused, reason, name)
		case held != nil:
			held.set(rec, added)
		default:
			if sponsor != "" && added {
				d.sponsorHost(sponsoredHost{c, rec.Host})
			}
			d.setOrigin(rec, recordOrigin{kind: originEdge, conn: c}, added)
		}
	}
}

func (d *queueDirectory) noteEdgeFailure(c *Conn, what, reason, name string) {
	d.r.NoteFailure(Failure{
		What: what, Reason: reason, Address: name,
		Where: c.configuredHostPort(), ConnectionID: c.o.ID, Host: c.o.Host, Container: c.ContainerID(), User: c.o.User,
	})
}

// A sponsoredHost is a broker of a restricted edge router. This router writes and announces its list.
type sponsoredHost struct {
	conn *Conn
	host queuelink.Host
}

// sponsorHost starts to announce a host's list. After a reconnection that list exists already, and may not change.
func (d *queueDirectory) sponsorHost(key sponsoredHost) {
	if _, known := d.sponsored[key]; !known {
		d.announceSponsoredHost(key)
	}
}

// announceSponsoredHost updates the record that announces a host's list, and reports whether there is such a list.
func (d *queueDirectory) announceSponsoredHost(key sponsoredHost) bool {
	a, exists := d.names.Announcement(directory.Source{Host: key.host, Sponsor: key.conn.sponsor()}.ID())
	d.sponsored[key] = d.announce(d.sponsored[key], a, key.host, recordOrigin{kind: originEdge, conn: key.conn})
	return exists
}

// announceSponsored updates the records that announce the lists of restricted edge routers, after the lists have changed.
func (d *queueDirectory) announceSponsored() {
	for key := range d.sponsored {
		if d.checkNamesake(key.conn); d.namesakes[key.conn] != nil || !d.announceSponsoredHost(key) {
			delete(d.sponsored, key)
		}
	}
}

// edgeLost handles the loss of an edge router's records.
func (d *queueDirectory) edgeLost(c *Conn) {
	if held := d.namesakes[c]; held != nil {
		held.timer.Stop()
		delete(d.namesakes, c)
	}
	delete(d.restricted, c)
	maps.DeleteFunc(d.sponsored, func(key sponsoredHost, _ queuelink.Record) bool { return key.conn == c })
	d.originLost(recordOrigin{kind: originEdge, conn: c})
}

// A namesake is an edge router whose id belongs to another router. Its records are held back until that is no longer so.
type namesake struct {
	records map[queuelink.Record]struct{}
	space   int // the bytes that further records may take
	timer   *Timer
}

const (
	// namesakeInterval is how often a namesake is checked again.
	namesakeInterval = time.Second
	// namesakeSpace is the bytes that a namesake's records may take. Each one counts as its host, its name and heldRecordOverhead.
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
func (d *queueDirectory) idConflict(c *Conn) string {
	id, sponsor := c.ContainerID(), c.sponsor()
	if n := d.r.nodes[id]; n != nil && (sponsor != "" || !n.unreachable()) {
		return fmt.Sprintf("an edge router has the id of the interior router %s, so its queues are ignored: give it a unique id", id)
	}
	if sponsor == "" {
		return ""
	}
	const ignored = "an edge router under a policy has the id of another router, so its queues are ignored: give it a unique id"
	if rival := d.names.Rival(sponsor, id); rival != "" {
		return fmt.Sprintf("%s or, if %v is gone permanently, run: %s", ignored, rival, ForgetCommand(rival))
	}
	for host := range d.hostsOfRouter[id] {
		if d.isOnlineUnsponsored(host) {
			return ignored
		}
	}
	return ""
}

// isOnlineUnsponsored reports whether a host is online other than as the broker of a restricted edge router.
func (d *queueDirectory) isOnlineUnsponsored(host queuelink.Host) bool {
	return slices.ContainsFunc(d.records[queuelink.Record{Kind: queuelink.Online, Host: host}].origins, func(o recordOrigin) bool {
		if o.kind != originNode {
			return o.sponsor() == ""
		}
		return !o.node.unreachable() && !slices.ContainsFunc(d.names.SponsoredRecords(host), func(rec queuelink.Record) bool {
			s := d.records[rec]
			return s != nil && slices.Contains(s.origins, o)
		})
	})
}

// checkNamesakes calls checkNamesake for the edge routers with an id.
func (d *queueDirectory) checkNamesakes(id string) {
	for c := range d.r.open.routers {
		if c.ContainerID() == id {
			d.checkNamesake(c)
		}
	}
}

// checkSponsorsOf calls checkNamesake for the restricted edge routers that say that a host is online.
func (d *queueDirectory) checkSponsorsOf(online queuelink.Record) {
	if s := d.records[online]; s != nil {
		for _, o := range slices.Clone(s.origins) {
			if o.sponsor() != "" {
				d.checkNamesake(o.conn)
			}
		}
	}
}

// checkNamesake stops using the records of an edge router if its id belongs to another router.
func (d *queueDirectory) checkNamesake(c *Conn) {
	if c.o.Role != RoleEdge || d.r.edge != nil || d.namesakes[c] != nil {
		return
	}
	reason := d.idConflict(c)
	if reason == "" {
		return
	}
	d.noteEdgeFailure(c, DuplicateRouter, reason, "")
	held, from := &namesake{records: map[queuelink.Record]struct{}{}, space: namesakeSpace}, recordOrigin{kind: originEdge, conn: c}
	for rec, s := range d.records {
		if !slices.Contains(s.origins, from) {
			continue
		}
		held.set(rec, true)
		if rec.Kind == queuelink.Serves { // as a stale record, it would put the list online at the other router's broker
			d.setOrigin(rec, from, false)
		}
	}
	d.edgeLost(c)
	d.namesakes[c] = held
	d.watchNamesake(c, held)
}

// watchNamesake applies a namesake's records once no other router has its id.
func (d *queueDirectory) watchNamesake(c *Conn, held *namesake) {
	held.timer = d.r.after(namesakeInterval, func() {
		if d.idConflict(c) != "" {
			d.watchNamesake(c, held)
			return
		}
		delete(d.namesakes, c)
		apply := d.edgeRecordHandler(c)
		for _, rec := range slices.SortedFunc(maps.Keys(held.records), func(a, b queuelink.Record) int {
			return sendingOrder(a, true) - sendingOrder(b, true)
		}) {
			apply(rec, true)
		}
	})
}
