package directory

import (
	"cmp"
	"crypto/sha256"
	"encoding/binary"
	"slices"
	"strings"

	"qdrouter/internal/queuelink"
)

// This file assigns the message groups of a sharded queue to its brokers (QUEUE 3.10). Routers of
// all releases must agree on the result, so the keys and hashes must never change.

// A Shard is a broker that takes the messages of a queue, together with its replicas at other
// sites.
type Shard struct {
	Key  uint64         // identifies the shard at every router, and across a restart, failover or switchover
	Host queuelink.Host // where the shard is reachable; "" = offline
}

// Shards returns the shards of a queue, online or not, sorted by key. It returns nil unless there
// are several.
func (d *Directory) Shards(n *Name) []Shard {
	if len(n.Holders) < 2 || n.IsTopic() {
		return nil
	}
	var shards []Shard
	for i := range n.Holders {
		h := &n.Holders[i]
		key := n.Key
		if h.byPrefix {
			key, _ = d.matchTemplate(n.Name)
		}
		sites := d.copiesOf(h.list, key)
		isSwitchingOver := len(sites) > 1 && !slices.ContainsFunc(sites, func(l *list) bool { return l.entries[key].Role != Standby })
		if h.Topic || (h.Role != Live && !isSwitchingOver) {
			continue
		}
		name := d.shardName(h.list)
		for _, l := range sites[1:] {
			name = min(name, d.shardName(l))
		}
		digest := sha256.Sum256([]byte(name))
		s := Shard{Key: binary.BigEndian.Uint64(digest[:])}
		if j := slices.IndexFunc(h.Online, func(host queuelink.Host) bool { return !h.isDeposed(host) }); j >= 0 && h.Role == Live {
			s.Host = h.Online[j]
		}
		shards = append(shards, s)
	}
	slices.SortFunc(shards, func(a, b Shard) int { return cmp.Or(cmp.Compare(a.Key, b.Key), cmp.Compare(b.Host, a.Host)) }) // online first
	shards = slices.CompactFunc(shards, func(a, b Shard) bool { return a.Key == b.Key })
	if len(shards) < 2 {
		return nil
	}
	return shards
}

// shardName returns the name by which all routers identify the shard of a list's broker: the id of
// its cluster, or else its host. The cluster is looked up if the list was only derived from a
// member's records.
func (d *Directory) shardName(l *list) string {
	id := l.ID
	if l.Author != byBroker {
		id = d.ListAt(l.Host)
		for _, other := range d.lists {
			if id == "" && other.Term != 0 && (other.Host == l.Host || slices.Contains(other.members, l.Host)) {
				id = other.ID
			}
		}
	}
	if strings.HasPrefix(string(id), string(ClusterID(""))) {
		return string(id)
	}
	return string(l.Host)
}

// ShardOf returns the index of the shard of a group, by rendezvous hashing: a new shard takes its
// share of the groups from each of the others, and no other group moves. The queue's name has no
// part in it, so queues with the same brokers keep a group at the same broker.
func ShardOf(shards []Shard, group uint64) (index int) {
	var highest uint64
	for i, s := range shards {
		w := s.Key ^ group // the finalizer of SplitMix64 follows
		w = (w ^ w>>30) * 0xbf58476d1ce4e5b9
		w = (w ^ w>>27) * 0x94d049bb133111eb
		w ^= w >> 31
		if w > highest {
			index, highest = i, w
		}
	}
	return index
}
