package directory

import (
	"cmp"
	"slices"
	"strings"

	"qdrouter/internal/queuelink"
)

// A Location says where to send the management requests for a broker (MG 9.1).
type Location struct {
	Host   queuelink.Host // the broker and its router; for a cluster, its leader
	Online bool
	Stores bool // the broker has a dataDir or is a cluster; a default store does not count

	Listed     bool // set by Locate: the broker lists the name itself, not only a matching template
	Replicated bool // set by Locate: the name has, or is to have, replicas at other sites
	LostShard  bool // set by Locate: another broker has removed the name within shardMemory
}

// shardMemory is how long, in milliseconds, the deletion of a shard is remembered. During that
// time, a request may be a retry of the request that deleted the shard.
const shardMemory = 24 * 60 * 60 * 1000

// noteShardGone records the time if l is about to lose a key that another broker still lists. Call
// it before removing the entry. Only a list that its broker wrote counts, because an observed list
// may describe a cluster's member instead of a shard.
func (d *Directory) noteShardGone(l *list, key Key) {
	has := func(x *list) bool {
		e, listed := x.entries[key]
		return listed && e.Role != deleted
	}
	if l.Author == byBroker && has(l) && slices.ContainsFunc(d.holders[key], func(x *list) bool { return x.Host != l.Host && has(x) && !d.isOfFollower(x) }) {
		d.shardGoneAt[key] = d.Now()
	}
}

func (d *Directory) locationOf(l *list) Location {
	at := Location{Host: l.Host, Stores: l.Author == byBroker && !l.inMemory() && !l.DefaultStore}
	if online := d.serving[l.ID]; len(online) > 0 {
		at.Online = true
		if !slices.Contains(online, l.Host) {
			at.Host = online[0]
		}
	}
	return at
}

// Locate returns the brokers that serve a name, by itself or by a template. If there are none, it
// returns those with a replica.
func (d *Directory) Locate(name string) (all []Location) {
	n := d.Resolve(name)
	if n == nil {
		return nil
	}
	served := anyServes(n.Holders)
	goneAt, isGone := d.shardGoneAt[Key{Name: name}]
	for _, h := range n.Holders {
		if h.serves() || !served {
			at := d.locationOf(h.list)
			at.Replicated, at.LostShard = h.Queue != 0, isGone && d.Now()-goneAt < shardMemory
			e, listed := h.list.entries[Key{Name: name}]
			at.Listed = listed && e.Role != deleted
			all = append(all, at)
		}
	}
	return distinctLocations(all)
}

// Locations returns the brokers that are online or have names. With a prefix, it returns only those
// that may have a name with that prefix.
func (d *Directory) Locations(prefix string) (all []Location) {
	for _, l := range d.lists {
		relevant := prefix == "" && d.isOnline(l.ID)
		for key, e := range l.entries {
			relevant = relevant || (e.Role != deleted && mayStartWith(key, prefix))
			if relevant {
				break
			}
		}
		if relevant && !l.forgotten && !d.isOfFollower(l) {
			all = append(all, d.locationOf(l))
		}
	}
	return distinctLocations(all)
}

// mayStartWith reports whether a name, or one that a template matches, may start with a prefix that
// ends in a separator.
func mayStartWith(key Key, prefix string) bool {
	if !key.Template {
		return strings.HasPrefix(key.Name, prefix)
	}
	literal, _, _ := strings.Cut(strings.ReplaceAll(key.Name, "#", "*"), "*")
	words := strings.ReplaceAll(prefix, "/", ".")
	return strings.HasPrefix(literal, words) || strings.HasPrefix(words, literal)
}

// distinctLocations sorts locations by host, and keeps one for each: a host may have had several
// stores.
func distinctLocations(all []Location) []Location {
	slices.SortFunc(all, func(a, b Location) int {
		return cmp.Or(cmp.Compare(a.Host, b.Host), compareBool(b.Online, a.Online), compareBool(b.Stores, a.Stores))
	})
	return slices.CompactFunc(all, func(a, b Location) bool { return a.Host == b.Host })
}

// IsRestricted reports whether this is an edge router that its interior router's policy restricts
// (QUEUE 2.10).
func (d *Directory) IsRestricted() bool { return d.restricted }
