package report

import (
	"cmp"
	"fmt"
	"slices"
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
	"address": "its address is not a single, balanced waypoint. If the node is a queue, set 'waypoint: yes' without distribution or fallback, or use a link route",
	"product": "its peer is not RabbitMQ 4, Artemis or qdrouter. If the node is a queue, set 'mode: queue'",
	"topic":   "its node is a topic or stream, whose subscription ends with the link. Declare a queue in its place, or use a link route",
	"node":    "the broker has not shown that private links are safe. If the node is a queue that lasts without consumers, set 'mode: queue'",
	"limit":   "the broker allows no more consumers or links. Raise that limit, and create the autolink again",
	"network": "an interior router is older, or an embedded queue, a service or a shared autolink serves the address too. Upgrade or remove that",
	"clients": "some of them are at an older edge router, or use the waypoint itself. Upgrade that router, or give them another address",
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

// addIdleConsumers names the consumers of an external queue if none has given credit for a while. They may only be polling.
func (d *diagnosis) addIdleConsumers() {
	const idleSeconds = 10
	consumers := slices.DeleteFunc(slices.Clone(d.links), func(e clientLink) bool { return !d.private || e.dir != "out" || e.phase != "1" })
	if slices.ContainsFunc(consumers, func(e clientLink) bool { return e.credit > 0 || e.zeroCreditSeconds < idleSeconds }) {
		return
	}
	for _, e := range consumers {
		r := e.reason("no-credit", fmt.Sprintf("Consumer %s has granted no credit for %s, so any messages wait at the external broker",
			e.peer, formatAge(e.zeroCreditSeconds)))
		r.severity, r.keepOpen = severityWarning, true
		d.add(r)
	}
}
