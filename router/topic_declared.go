package router

import (
	"slices"

	"qdrouter/internal/directory"
	"qdrouter/internal/queuelink"
)

// A declared subscription is a queue named TOPIC::NAME. This file has the few rules that relate it to its topic (QUEUE 7.13).

// namesSubscription reports whether an address has the form TOPIC::NAME for a known topic, and is not configured as anything else.
func (r *core) namesSubscription(name string) bool {
	return r.queues.hasTopicOf(name) && r.configFor(name) == nil
}

// hasTopicOf reports whether an address has the form TOPIC::NAME for a known topic.
func (d *queueDirectory) hasTopicOf(name string) bool {
	topic, _, ok := queuelink.SplitDeclared(name)
	return ok && len(d.lookupTopic(topic).Holders) > 0
}

// IsListedAt reports whether a host has a queue or topic of that very name.
func (d *queueDirectory) IsListedAt(name string, host queuelink.Host) bool {
	q := d.names.Resolve(name)
	return q != nil && !q.Template && slices.ContainsFunc(q.Holders, func(h directory.Holder) bool { return h.IsAt(host) })
}

// PrimaryWithout returns the broker that gets the publishes for a declared subscription, if it lacks that subscription and is not the given
// one of this router. Otherwise it returns "".
func (r *Router) PrimaryWithout(broker, subscription string) (primary queuelink.Host) {
	topic, _, _ := queuelink.SplitDeclared(subscription)
	r.callCore(func(r *core) {
		q, own := r.queues.lookupTopic(topic), queuelink.NewHost(r.opts.ID, broker)
		isOwn := func(h directory.Holder) bool { return h.IsAt(own) }
		for _, h := range q.Used(true) {
			if !isOwn(*h) && slices.ContainsFunc(q.Holders, isOwn) && !r.queues.IsListedAt(subscription, h.Host) {
				primary = h.Host
			}
		}
	})
	return primary
}

// BypassedWithout returns another broker whose declared subscription would miss publishes if the given one of this router lacked it, or "".
func (r *Router) BypassedWithout(broker, subscription string) (other queuelink.Host) {
	topic, _, _ := queuelink.SplitDeclared(subscription)
	r.callCore(func(r *core) {
		own, q := queuelink.NewHost(r.opts.ID, broker), r.queues.names.Resolve(subscription)
		if primary := r.queues.lookupTopic(topic).Used(true); q == nil || q.Template || len(primary) == 0 || !primary[0].IsAt(own) {
			return
		}
		for _, h := range q.Used(true) {
			if !h.IsAt(own) {
				other = h.Host
			}
		}
	})
	return other
}

// isDeclaredBeyond reports whether a name is a declared subscription at a broker that is not the peer's own.
func (d *queueDirectory) isDeclaredBeyond(peer *Conn, name string) bool {
	topic, _, _ := queuelink.SplitDeclared(name)
	q, t := d.names.Resolve(name), d.names.Resolve(topic)
	return q != nil && !q.Template && t != nil && t.AsKind(true).IsTopic() &&
		slices.ContainsFunc(q.Holders, func(h directory.Holder) bool { return !h.Topic && d.route(h.Host) != peer })
}
