package catalog

import (
	"slices"

	"qdrouter/internal/directory"
	"qdrouter/internal/queuelink"
	"qdrouter/internal/timing"
)

// A broker that starts may have been replaced by a replica at another site, and its router may be
// the only path to that site. It therefore stays offline until that site has been heard from, for a
// limited time (QUEUE 2.7). No other router takes part in that decision.

// A replicaWait keeps a local broker offline after its start, until it is known whether its
// replicas at other sites were promoted.
type replicaWait struct {
	replicas *directory.ReplicaWait // tracks the sites that have yet to be heard from; nil until the broker is described
	awaited  queuelink.Host         // a broker with replicas that has not been heard from; "" = none is known
	stop     stopFunc
	ended    func()
}

// AwaitReplicas starts a local broker's wait for the sites that have its replicas, and calls ended
// when the wait is over. finish ends the wait if necessary, and returns the epochs of the broker's
// names that promoted replicas have replaced.
func (c *Catalog) AwaitReplicas(broker string, ended func()) (finish func() map[directory.Key]uint32) {
	b, w := c.hostedBroker(broker), &replicaWait{ended: ended}
	b.wait = w
	w.stop = c.host.After(timing.ReplicaPatience, func() {
		if w.awaited != "" {
			c.host.Warnf("Clients are admitted to %v, which has not reached %v for %v. If the replicas there were promoted, "+
				"keep clients away from this site until it has reconnected. If that broker is gone permanently, run: %s",
				b.Host, w.awaited, timing.ReplicaPatience, ForgetCommand(w.awaited))
		}
		c.endReplicaWait(b)
	})
	c.ScheduleReconcile()
	return func() map[directory.Key]uint32 {
		c.endReplicaWait(b)
		replaced := map[directory.Key]uint32{}
		for name, s := range c.standings {
			if name.broker == broker && s.Replaced {
				replaced[name.key] = s.Epoch
			}
		}
		return replaced
	}
}

// AwaitsReplicas reports whether a local broker that has just started is kept offline until it
// hears from another site, whose replicas may have been promoted in its place.
func (c *Catalog) AwaitsReplicas() bool {
	for _, b := range c.hosted {
		if b.wait != nil && b.wait.awaited != "" {
			return true
		}
	}
	return false
}

// updateReplicaWait lets a starting local broker serve clients once it no longer needs to hear from
// the sites whose replicas may have been promoted in its place.
func (c *Catalog) updateReplicaWait(b *hostedBroker) {
	w := b.wait
	if w == nil || !b.described {
		return
	}
	if w.replicas == nil {
		w.replicas = c.names.AwaitReplicas(b.ID)
	}
	was := w.awaited
	w.awaited = w.replicas.Awaited()
	switch {
	case w.awaited == "":
		if was != "" {
			c.host.Noticef("Clients are admitted to %v, which no longer waits for %v", b.Host, was)
		}
		c.endReplicaWait(b)
	case was == "":
		c.host.Noticef("Clients of %v wait for up to %v for %v, whose replicas may have been promoted", b.Host, timing.ReplicaPatience, w.awaited)
		c.setOrigin(queuelink.Record{Kind: queuelink.Starting, Host: b.Host}, origin{}, true)
		c.host.ReplicaWaitChanged()
	}
}

func (c *Catalog) endReplicaWait(b *hostedBroker) {
	if w := b.wait; w != nil {
		b.wait = nil
		w.stop()
		w.ended()
		c.setOrigin(queuelink.Record{Kind: queuelink.Starting, Host: b.Host}, origin{}, false)
		c.host.ReplicaWaitChanged()
	}
}

// isStarting reports whether a broker advertises that it waits for the sites with its replicas, and
// its router can be reached.
func (c *Catalog) isStarting(host queuelink.Host) bool {
	s := c.records[queuelink.Record{Kind: queuelink.Starting, Host: host}]
	return s != nil && slices.ContainsFunc(s.origins, func(o origin) bool { return !o.unreachable() })
}
