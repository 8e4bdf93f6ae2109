package router

import (
	"fmt"

	"qdrouter/internal/directory"
	"qdrouter/internal/timing"
	"qdrouter/router/internal/catalog"
)

// This file explains to an operator why the clients of a queue or topic wait.

// describeTwoKinds explains a name that is a queue at one broker and a topic at another.
func describeTwoKinds(name string, first, second *directory.Holder) string {
	if first.Topic {
		first, second = second, first
	}
	return fmt.Sprintf("%q is a queue at %v and a topic at %v, so it takes no new links: delete one of the two", name, first.Host, second.Host)
}

// A nameStatus is what the directory says about an address, for a diagnosis.
type nameStatus struct {
	noun    string   // "queue" or "topic"; "" = neither
	blocked *Blocked // why its clients wait or are refused; nil = no reason in the directory
}

func (r *core) statusOf(name string) (s nameStatus) {
	q := r.catalog.Lookup(name)
	if q == nil {
		if r.join.isHolding(name) {
			return nameStatus{"topic", &Blocked{Code: BlockedBrokerDown, Text: fmt.Sprintf("Subscribers of %s wait for up to %v after the start "+
				"of router %s, until another router says whether it is a topic", name, timing.JoinLimit, r.opts.ID)}}
		}
		return s
	}
	s.noun = "queue"
	if q.IsTopic() {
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
	case catalog.IsTemporary(name):
	case away != nil && r.catalog.Lists().IsStarting(away):
		s.blocked = &Blocked{Code: BlockedBrokerDown, Text: fmt.Sprintf(
			"Clients of the %s %s wait for up to %v: %v has just started, and has not reached a site whose replicas may have been promoted",
			s.noun, name, timing.ReplicaPatience, away.Host)}
	case away != nil && r.catalog.Lists().IsFollower(away):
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
				"If that broker is gone permanently, run: %s", s.noun, name, who, away.Host, r.opts.ID,
			formatDuration(int64(r.catalog.UnreachedFor(away))), ForgetCommand(away.Host))}
	case q.Hidden != nil:
		router, _ := q.Hidden.Host.Names()
		s.blocked = &Blocked{Code: blockedMerging, Router: router, Text: fmt.Sprintf(
			"Publishers of the topic %s wait until %v has said whether it has subscriptions under its template", name, q.Hidden.Host)}
	case len(rivals) > 0:
		s.blocked = r.describeMerge(name, q, rivals[0])
	case q.Stray != nil:
		s.blocked = r.describeMerge(name, &directory.Name{Key: directory.Key{Name: q.Stray.Wildcard}, Holders: q.Holders}, q.Stray.At)
	case len(q.Used(false)) == 0:
		router, _ := q.Holders[0].Host.Names()
		s.blocked = &Blocked{Code: BlockedBrokerDown, Router: router, Text: fmt.Sprintf(
			"The %[1]s %[2]s is unavailable: it is a replica or a former %[1]s at %[3]v, and live at no broker. To make it live there, "+
				"run qdreplicate --promote with --force at router %[4]s", s.noun, name, q.Holders[0].Host, router)}
	}
	return s
}

// describeMerge explains why the publishers of a name wait for a rival. Only the rival's router knows why a merge fails.
func (r *core) describeMerge(name string, q *directory.Name, rival *directory.Holder) *Blocked {
	if why := r.merges.Failure(q.Key); why != "" {
		return &Blocked{Code: blockedMergeFailed, Text: fmt.Sprintf("Publishers of the topic %s wait, because %s", name, why)}
	}
	router, _ := rival.Host.Names()
	return &Blocked{Code: blockedMerging, Router: router, Text: fmt.Sprintf(
		"Publishers of the topic %s wait until %v has copied its subscriptions to %v", name, rival.Host, q.Holders[0].Host)}
}
