package report

import (
	"cmp"
	"fmt"
)

// checkAutoLinks reports autolinks that the broker refused, and warns of those whose clients share a link. A broker that is not connected
// is left to checkConnectors.
func (x *healthCheck) checkAutoLinks(p *routerState) error {
	all, err := p.queryIfAllowed("router.config.autoLink")
	if err != nil {
		return err
	}
	shared := x.limitedList("autolinks of router "+p.router+" can lose messages", p.targetOption().qdstat("--autolinks"))
	defer shared.close()
	for al := range all.all() {
		x.applies = x.applies || !isForQueue(al)
		if cause := causeOfSharing(al); cause != "" {
			shared.add(severityWarning, func() finding { return finding{router: p.router, text: describeSharing(al, p.router, cause)} })
		}
		if al.text("operStatus") != "failed" {
			continue
		}
		x.fail(p.router, fmt.Sprintf("The broker %s refused the link for %s to router %s: %s",
			cmp.Or(al.text("connection"), al.text("containerId")), cmp.Or(al.text("externalAddress"), al.text("address")), p.router, al.text("lastError")),
			p.targetOption().qdstat("--autolinks"))
	}
	return nil
}

// sharingCauses explains each sharedReason, with its remedy.
var sharingCauses = map[string]string{
	"mode":    "it has 'mode: shared'. If the node is a queue, remove that setting",
	"address": "its address is not a single waypoint. If the node is a queue, set 'waypoint: yes' without multicast or fallback, or use a link route",
	"product": "its peer is not RabbitMQ 4, Artemis or qdrouter. If the node is a queue, set 'mode: queue'",
	"topic":   "its node is a topic or stream, whose subscription ends with the link. Declare a queue in its place, or use a link route",
	"node":    "the broker has not shown that private links are safe. If the node is a queue that lasts without consumers, set 'mode: queue'",
	"limit":   "the broker allows no more consumers or links. Raise that limit, and create the autolink again",
	"network": "an embedded queue, a service, a shared autolink, or an older or restricted router serves the address too. Remove or upgrade that",
	"clients": "some consumers are at or behind an older router, or use the waypoint itself. Upgrade that router, or give them another address",
}

// causeOfSharing returns why the clients of an active autolink share its link, or "".
func causeOfSharing(al row) string {
	switch reason := al.text("sharedReason"); {
	case isForQueue(al) || al.text("operStatus") != "active":
		return ""
	case al.text("mode") == "":
		return "the router is an older version. Upgrade it, or use a link route"
	default:
		return cmp.Or(sharingCauses[reason], reason)
	}
}

func describeSharing(al row, router, cause string) string {
	direction, risk := "to", "sends are released in an outage"
	if al.text("direction") == "in" {
		direction, risk = "from", "its prefetch uses up delivery attempts"
	}
	return fmt.Sprintf("The autolink for %s %s %s at router %s can lose messages: %s. Its clients share one link, because %s",
		al.text("address"), direction, cmp.Or(al.text("connection"), al.text("containerId")), router, risk, cause)
}
