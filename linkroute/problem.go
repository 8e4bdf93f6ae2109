package linkroute

import (
	"cmp"

	"qdrouter/internal/problem"
)

// DetectProblems raises a problem for each autolink whose broker is disconnected or refuses it, or
// whose clients share a link. router is this router's id. An embedded broker reports its own
// absence.
func (s *AutoLinks) DetectProblems(router string, isEmbedded func(container string) bool, servedElsewhere func(key string) bool, raise problem.Raise) {
	all := s.List()
	// standby marks the containers that seem to be connected to another router instead. The only
	// evidence is that the addresses of all their inactive out autolinks are served elsewhere.
	standby := map[string]bool{}
	for _, al := range all {
		if al.Status == "inactive" && al.Direction == "out" && al.ContainerID != "" && !al.Waypoint {
			others, seen := standby[al.ContainerID]
			standby[al.ContainerID] = (others || !seen) && servedElsewhere(al.Key())
		}
	}
	for _, al := range all {
		broker := cmp.Or(al.Connection, al.ContainerID)
		var p problem.Problem
		switch {
		case al.Status == "inactive" && !al.Waypoint && !isEmbedded(al.ContainerID):
			p = problem.AutoLinkDown.New(problem.Warning, "", "The broker %s, which has %s, is not connected to router %s", broker, al.Address, router)
			if standby[al.ContainerID] {
				p.Severity = problem.Info
			}
		case al.Status == "failed":
			p = problem.AutoLinkRefused.New(problem.Critical, "", "The broker %s refused the link for %s to router %s: %s",
				broker, cmp.Or(al.ExternalAddress, al.Address), router, al.LastError)
		case al.Status == "active" && !al.Waypoint && al.SharedReason != "":
			p = problem.AutoLinkShared.New(problem.Warning, "", "%s", problem.SharingText(al.Address, al.Direction, broker, router, sharingCauses[al.SharedReason]))
			if al.SharedReason == "mode" { // the operator has configured the shared link
				p.Severity = problem.Info
			}
		default:
			continue
		}
		p.Subject = al.Address + " " + al.Direction + " " + broker
		raise(p.Of(al.Address))
	}
}

// sharingCauses explains each sharedReason, with its remedy.
var sharingCauses = map[string]string{
	"mode":    "it has 'mode: shared'. If the node is a queue, remove that setting",
	"address": "its address is multicast, or not a single waypoint. If the node is a queue, set 'waypoint: yes' without distribution or fallback, or use a link route",
	"product": "its peer is not RabbitMQ 4, Artemis or qdrouter. If the node is a queue, set 'mode: queue'",
	"topic":   "its node is a topic or stream, whose subscription ends with the link. Declare a queue in its place, or use a link route",
	"node":    "the broker has not shown that private links are safe. If the node is a queue that lasts without consumers, set 'mode: queue'",
	"limit":   "the broker allows no more consumers or links. Raise that limit, and create the autolink again",
	"network": "an interior router is Qpid Dispatch, or an embedded queue, a service or a shared autolink serves the address too. Replace or remove that",
	"clients": "some of them are at an edge router of Qpid Dispatch, or use the waypoint itself. Replace that router, or give them another address",
}
