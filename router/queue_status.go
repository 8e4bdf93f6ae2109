package router

import (
	"fmt"
	"time"

	"qdrouter/internal/base/safetext"
	"qdrouter/internal/directory"
	"qdrouter/internal/queuelink"
	"qdrouter/internal/timing"
)

// This file has what operators see of the queue directory, and its state file.

// KnownBrokers returns the brokers whose lists this router has.
func (r *Router) KnownBrokers() (all []directory.Broker) {
	r.callCore(func(r *core) { all = r.queues.names.Brokers() })
	return all
}

// ForgetBroker makes all routers forget the names of a broker that is offline. The error is one of [directory.Directory.Forget].
func (r *Router) ForgetBroker(id directory.ID) (err error) {
	r.callCore(func(r *core) { r.queues.change(func() { err = r.queues.names.Forget(id) }) })
	return err
}

// BrokerName returns the name by which management selects a broker of the network: ROUTER:BROKER.
func BrokerName(h queuelink.Host) string {
	router, broker := h.Names()
	return router + ":" + broker
}

// ForgetCommand returns the command that forgets a broker.
func ForgetCommand(h queuelink.Host) string {
	return safetext.NewCommand("qdmanage", "forget").Option("--name", BrokerName(h)).String()
}

// NameConflicts returns the names that have two meanings in the network.
func (r *Router) NameConflicts() (all []directory.Conflict) {
	r.callCore(func(r *core) { all = r.queues.names.Conflicts() })
	return all
}

// ConflictWith returns the conflict that a new name at one of this router's brokers would cause, or nil.
func (r *Router) ConflictWith(broker string, key directory.Key, e directory.Entry) (c *directory.Conflict) {
	r.callCore(func(r *core) { c = r.queues.names.ConflictWith(queuelink.NewHost(r.opts.ID, broker), key, e) })
	return c
}

// describeTwoKinds explains a name that is a queue at one broker and a topic at another.
func describeTwoKinds(name string, first, second *directory.Holder) string {
	if first.Topic {
		first, second = second, first
	}
	return fmt.Sprintf("%q is a queue at %v and a topic at %v, so it takes no new links: delete one of the two", name, first.Host, second.Host)
}

// NameStatus returns "queue" or "topic" for a name that the directory covers, or else "", and why its clients wait or are refused, or
// nil. The name needs no client and no entry in the address table.
func (r *Router) NameStatus(name string) (noun string, blocked *Blocked) {
	var s nameStatus
	r.callCore(func(r *core) { s = r.queues.statusOf(name) })
	return s.noun, s.blocked
}

// A nameStatus is what the directory says about an address, for a diagnosis.
type nameStatus struct {
	noun    string   // "queue" or "topic"; "" = neither
	blocked *Blocked // why its clients wait or are refused; nil = no reason in the directory
}

func (d *queueDirectory) statusOf(name string) (s nameStatus) {
	q := d.lookup(name)
	if q == nil {
		if d.r.isHolding(name) {
			return nameStatus{"topic", &Blocked{Code: BlockedBrokerDown, Text: fmt.Sprintf("Subscribers of %s wait for up to %v after the start "+
				"of router %s, until another router says whether it is a topic", name, timing.JoinLimit, d.r.opts.ID)}}
		}
		return s
	}
	if s.noun = "queue"; q.IsTopic() {
		s.noun = "topic"
	}
	away, rivals := q.Offline(false), q.Rivals()
	if len(rivals) > 0 { // only these brokers keep the publishers waiting
		away = q.OfflineClaimant()
	}
	if q.Hidden != nil && len(q.Hidden.Online) == 0 {
		away = q.Hidden
	} else if q.Stray != nil && len(q.Stray.At.Online) == 0 {
		away = q.Stray.At
	}
	switch other := q.OtherKind(); {
	case len(q.Holders) == 0:
		s.blocked = &Blocked{Code: BlockedBrokerDown, Text: fmt.Sprintf(
			"No broker has reported a queue or topic %s, and its address section has brokered: yes", name)}
	case other != nil:
		s.blocked = &Blocked{Code: BlockedRefused, Text: "The name " + describeTwoKinds(name, &q.Holders[0], other)}
	case isTemporaryNode(name):
	case away != nil && d.names.IsStarting(away):
		s.blocked = &Blocked{Code: BlockedBrokerDown, Text: fmt.Sprintf(
			"Clients of the %s %s wait for up to %v: %v has just started, and has not reached a site whose replicas may have been promoted",
			s.noun, name, timing.ReplicaPatience, away.Host)}
	case away != nil && d.names.IsFollower(away):
		s.blocked = &Blocked{Code: BlockedBrokerDown, Text: fmt.Sprintf("The %s %s is unavailable: %v has it, but follows a cluster whose leader does not. "+
			"Give every member the same queues, topics and templates", s.noun, name, away.Host)}
	case away != nil:
		code, who := BlockedBrokerDown, "is unavailable: its broker is stopped or unreachable. Clients"
		if !q.IsTopic() && len(q.Hosts(false)) > 0 {
			who = "has a shard whose broker is stopped or unreachable. Its stored messages, and new messages of any groups that it has,"
		} else if len(q.Hosts(true)) > 0 {
			code, who = blockedSecondaryDown, "takes publishes, but one of its other brokers is stopped or unreachable. New durable subscriptions"
		}
		if away == q.Hidden {
			who = "may have subscriptions under the template of a broker that is stopped or unreachable. Publishers"
		} else if q.Stray != nil && away == q.Stray.At {
			who = fmt.Sprintf("may have subscriptions to the wildcard %s at a broker that is stopped or unreachable. Publishers", q.Stray.Wildcard)
		}
		router, _ := away.Host.Names()
		s.blocked = &Blocked{Code: code, Router: router, Text: fmt.Sprintf(
			"The %s %s %s wait for %v, which router %s has not reached for %s. "+
				"If that broker is gone permanently, run: %s", s.noun, name, who, away.Host, d.r.opts.ID,
			formatDuration((d.now()-away.OfflineSince())*int64(time.Millisecond)), ForgetCommand(away.Host))}
	case q.Hidden != nil:
		router, _ := q.Hidden.Host.Names()
		s.blocked = &Blocked{Code: blockedMerging, Router: router, Text: fmt.Sprintf(
			"Publishers of the topic %s wait until %v has said whether it has subscriptions under its template", name, q.Hidden.Host)}
	case len(rivals) > 0:
		s.blocked = d.describeMerge(name, q, rivals[0])
	case q.Stray != nil:
		s.blocked = d.describeMerge(name, &directory.Name{Key: directory.Key{Name: q.Stray.Wildcard}, Holders: q.Holders}, q.Stray.At)
	case len(q.Used(false)) == 0:
		router, _ := q.Holders[0].Host.Names()
		s.blocked = &Blocked{Code: BlockedBrokerDown, Router: router, Text: fmt.Sprintf(
			"The %[1]s %[2]s is unavailable: it is a replica or a former %[1]s at %[3]v, and live at no broker. To make it live there, "+
				"run qdreplicate --promote with --force at router %[4]s", s.noun, name, q.Holders[0].Host, router)}
	}
	return s
}

// LoadDirectory gives the router the content of its state file. It must be called before any broker is described.
func (r *Router) LoadDirectory(file []byte) (err error) {
	r.callCore(func(r *core) {
		r.queues.change(func() { err = r.queues.names.Load(file) })
		if r.opts.Mode != Edge { // the file may be from when it was one
			r.queues.names.SetRelayed(false)
		}
		r.join.hasFile = err == nil
		r.queues.reconcile()
	})
	return err
}

// SaveDirectory returns what the router's state file must have, which is nil if it needs none. ok is false once the router is closed.
func (r *Router) SaveDirectory() (s directory.Snapshot, ok bool) {
	r.callCore(func(r *core) { s, ok = r.queues.names.Save(), true })
	return s, ok
}

// describeMerge explains why the publishers of a name wait for a rival. Only the rival's router knows why a merge fails.
func (d *queueDirectory) describeMerge(name string, q *directory.Name, rival *directory.Holder) *Blocked {
	if why := d.r.merges.Failure(q.Key); why != "" {
		return &Blocked{Code: blockedMergeFailed, Text: fmt.Sprintf("Publishers of the topic %s wait, because %s", name, why)}
	}
	router, _ := rival.Host.Names()
	return &Blocked{Code: blockedMerging, Router: router, Text: fmt.Sprintf(
		"Publishers of the topic %s wait until %v has copied its subscriptions to %v", name, rival.Host, q.Holders[0].Host)}
}
