package router

import (
	"context"
	"time"

	"qdrouter/internal/directory"
	"qdrouter/internal/queuelink"
)

// A broker that starts may have been replaced by a replica at another site, and its router may be the only path to that site. It therefore
// stays offline until that site has been heard from, for a limited time (QUEUE 2.7). No other router takes part in that decision.

const replicaPatience = directory.ReplicaPatience * time.Millisecond

// A replicaWait keeps one of this router's brokers offline.
type replicaWait struct {
	replica queuelink.Host // one of those that it waits for
	limit   *Timer
	ended   chan struct{}
}

// AwaitReplicas blocks while one of this router's brokers must not serve clients, because a replica may have been promoted in its place.
// That takes 15 s at most, and ends with ctx. It returns the epochs of the broker's names that are replaced.
func (r *Router) AwaitReplicas(ctx context.Context, broker string) (replaced map[directory.Key]uint32) {
	var w *replicaWait
	r.callCore(func(r *core) {
		if b := r.queues.hosted[broker]; b != nil {
			w = r.queues.beginReplicaWait(b)
		}
	})
	if w != nil {
		select {
		case <-w.ended:
		case <-ctx.Done():
		case <-r.coreDone:
		}
	}
	replaced = map[directory.Key]uint32{}
	r.callCore(func(r *core) {
		for name, s := range r.queues.standings {
			if name.broker == broker && s.Replaced {
				replaced[name.key] = s.Epoch
			}
		}
	})
	return replaced
}

// beginReplicaWait returns the wait of a broker, which may have begun already, or nil if it needs none.
func (d *queueDirectory) beginReplicaWait(b *hostedBroker) *replicaWait {
	if b.wait != nil {
		return b.wait
	}
	replica := d.names.AwaitedReplica(b.ID)
	if replica == "" {
		return nil
	}
	_, name := b.Host.Names()
	d.r.logf("ROUTER_CORE", Notice, "The broker %q waits for up to %v for %v, whose replicas may have been promoted", name, replicaPatience, replica)
	b.wait = &replicaWait{replica: replica, ended: make(chan struct{})}
	b.wait.limit = d.r.after(replicaPatience, func() {
		if b.states {
			d.r.logf("ROUTER_CORE", Warning, "The broker %q serves its queues, although %v has not been reached for %v. If its replicas were promoted, "+
				"keep clients away from this site until it has reconnected. If it is gone permanently, run: %s",
				name, b.wait.replica, replicaPatience, ForgetCommand(b.wait.replica))
		}
		b.endReplicaWait()
	})
	return b.wait
}

// updateReplicaWaits ends the waits that the directory no longer needs.
func (d *queueDirectory) updateReplicaWaits() {
	for _, b := range d.hosted {
		if b.wait == nil {
			continue
		}
		if b.wait.replica = d.names.AwaitedReplica(b.ID); b.wait.replica == "" {
			b.endReplicaWait()
		}
	}
}

func (b *hostedBroker) endReplicaWait() {
	if w := b.wait; w != nil {
		b.wait = nil
		w.limit.Stop()
		close(w.ended)
	}
}

// replicaAwaitedAt returns the broker for which a host of this router stays offline, or "".
func (d *queueDirectory) replicaAwaitedAt(host queuelink.Host) queuelink.Host {
	_, name := host.Names()
	if b := d.hosted[name]; b != nil && b.Host == host && b.wait != nil {
		return b.wait.replica
	}
	return ""
}
