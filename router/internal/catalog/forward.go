package catalog

import (
	"fmt"
	"slices"

	"qdrouter/internal/directory"
	"qdrouter/internal/queuelink"
)

// FindDestination fills in d with the brokers to which a queue with forwardTo can send
// (QUEUE 14.1). routed means that the configuration routes d.Name to an external broker.
func (c *Catalog) FindDestination(d *queuelink.Destination, routed bool) {
	var offline *directory.Holder
	q := c.Lookup(d.Name)
	if q != nil {
		d.Hosts, offline = c.OnlineHosts(q, d.Name, true), q.Offline(false)
	}
	d.External = q == nil && (routed || c.has(queuelink.ExternalOut, d.Name))
	switch shared := c.brokersOfTopic(q); {
	case len(shared) > 1:
		d.Hosts = nil
		d.Why = fmt.Sprintf("%v and %v both have that topic, and only one would store the messages: give each site's topic its own name, and declare it there if several templates cover it", shared[0].Host, shared[1].Host)
	case offline != nil:
		d.Why = fmt.Sprintf("%v is offline or cannot be reached", offline.Host)
	case q == nil || len(q.Holders) == 0:
		d.Unknown = true
		d.Why = "this router knows no queue or topic of that name: check the name, and that its router is connected"
		if c.names.IsRestricted() {
			d.Why += ", and that the interior router's policy has the name among this router's targets"
		}
	default:
		d.Why = "no broker takes messages for it now"
	}
	if d.Last == "" {
		return
	}
	sameStore := append([]queuelink.Host{d.Last}, c.names.FellowMembers(d.Last)...)
	for _, host := range slices.Concat(d.Hosts, sameStore) { // a cluster's present leader comes first
		if slices.Contains(sameStore, host) && c.IsOnline(host) {
			d.Witness = host
			return
		}
	}
	if offline == nil && len(d.Hosts) > 0 { // the current broker has a restored copy of the store, or will answer that it has not
		d.Witness = d.Hosts[0]
	}
}

// brokersOfTopic returns the brokers at which q is a live topic, whether or not they are online. q
// may be nil.
func (c *Catalog) brokersOfTopic(q *directory.Name) []*directory.Holder {
	if q == nil || !q.IsTopic() {
		return nil
	}
	return slices.DeleteFunc(q.Used(false), func(h *directory.Holder) bool { return h.Role != directory.Live || c.names.IsFollower(h) })
}
