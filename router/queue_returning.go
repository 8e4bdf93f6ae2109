package router

import (
	"context"
	"slices"

	"qdrouter/internal/directory"
	"qdrouter/internal/queuelink"
	"qdrouter/internal/timing"
)

// A broker that starts may have been replaced by a replica at another site, and its router may be the only path to that site. It therefore
// stays offline until that site has been heard from, for a limited time (QUEUE 2.7). No other router takes part in that decision.

// A replicaWait keeps one of this router's brokers offline.
type replicaWait struct {
	replicas *directory.ReplicaWait // nil until the broker is described
	awaited  queuelink.Host         // one of them; "" until it is known that there is one
	limit    *Timer
	ended    chan struct{}
}

// AwaitReplicas blocks while one of this router's brokers must not serve clients, because a replica may have been promoted in its place.
// That takes 15 s at most, and ends with ctx. It returns the epochs of the broker's names that are replaced. Calls for one broker must not
// overlap.
func (r *Router) AwaitReplicas(ctx context.Context, broker string) (replaced map[directory.Key]uint32) {
	var b *hostedBroker
	var ended <-chan struct{}
	r.callCore(func(r *core) {
		b = r.queues.hostedBroker(broker)
		ended = r.queues.beginReplicaWait(b)
	})
	select {
	case <-ended:
	case <-ctx.Done():
	case <-r.coreDone:
	}
	replaced = map[directory.Key]uint32{}
	r.callCore(func(r *core) {
		r.queues.endReplicaWait(b)
		for name, s := range r.queues.standings {
			if name.broker == broker && s.Replaced {
				replaced[name.key] = s.Epoch
			}
		}
	})
	return replaced
}

// beginReplicaWait begins a broker's wait, and returns a channel that is closed at its end.
func (d *queueDirectory) beginReplicaWait(b *hostedBroker) <-chan struct{} {
	w := &replicaWait{ended: make(chan struct{})}
	b.wait, w.limit = w, d.r.after(timing.ReplicaPatience, func() {
		if w.awaited != "" {
			d.r.logf("ROUTER_CORE", Warning, "Clients are admitted to %v, which has not reached %v for %v. If the replicas there were promoted, "+
				"keep clients away from this site until it has reconnected. If that broker is gone permanently, run: %s",
				b.Host, w.awaited, timing.ReplicaPatience, ForgetCommand(w.awaited))
		}
		d.endReplicaWait(b)
	})
	d.scheduleReconcile()
	return w.ended
}

// updateReplicaWait ends a broker's wait, if it has one, once the directory no longer needs it.
func (d *queueDirectory) updateReplicaWait(b *hostedBroker) {
	w := b.wait
	if w == nil || !b.described {
		return
	}
	if w.replicas == nil {
		w.replicas = d.names.AwaitReplicas(b.ID)
	}
	was := w.awaited
	switch w.awaited = w.replicas.Awaited(); {
	case w.awaited == "":
		if was != "" {
			d.r.logf("ROUTER_CORE", Notice, "Clients are admitted to %v, which no longer waits for %v", b.Host, was)
		}
		d.endReplicaWait(b)
	case was == "":
		d.r.logf("ROUTER_CORE", Notice, "Clients of %v wait for up to %v for %v, whose replicas may have been promoted", b.Host, timing.ReplicaPatience, w.awaited)
		d.setOrigin(queuelink.Record{Kind: queuelink.Starting, Host: b.Host}, recordOrigin{}, true)
		d.r.updateEagerness()
	}
}

func (d *queueDirectory) endReplicaWait(b *hostedBroker) {
	if w := b.wait; w != nil {
		b.wait = nil
		w.limit.Stop()
		close(w.ended)
		d.setOrigin(queuelink.Record{Kind: queuelink.Starting, Host: b.Host}, recordOrigin{}, false)
		d.r.updateEagerness()
	}
}

// isStarting reports whether a host says that it is in such a wait, and its router can be reached.
func (d *queueDirectory) isStarting(host queuelink.Host) bool {
	s := d.records[queuelink.Record{Kind: queuelink.Starting, Host: host}]
	return s != nil && slices.ContainsFunc(s.origins, func(o recordOrigin) bool { return !o.unreachable() })
}
