package report

import "qdrouter/management/client"

// addedGroupSettings are the settings of a user group that --vhostgroups shows only if they are set, because 1.19 lacks them.
var addedGroupSettings = []string{"tokenGroups", "maxMessagesPerSecond", "maxBytesPerSecond", "maxConnectionsPerSecond", "maxAttachesPerSecond"}

// noteSlowedSenders adds a note for each connection with a slowed sender whose address is not known, such as an anonymous one.
func (d *diagnosis) noteSlowedSenders() {
	seen := map[string]bool{}
	for _, r := range d.reasons {
		seen[r.text] = true
	}
	for _, r := range d.net.slowedAnywhere {
		if r.code == codeSaturated {
			r.hint += " The unknown addresses may include this one"
		} else {
			r.hint = "It may be sending to this address"
		}
		if !seen[r.text] {
			seen[r.text] = true
			d.notes = append(d.notes, r.sentence())
		}
	}
}

// printRateStats prints the effects of rate limits, if there are any.
func (p *routerView) printRateStats(stats *rows) {
	delays := table{title: "\nRate Limit Delays", heads: []string{"vhost", "limit", "delays"}}
	slowed := table{title: "\nSlowed Users", heads: []string{"vhost", "user", "slowed by"}}
	for vhost := range stats.all() {
		counts, _ := vhost.get("rateLimitDelays").(client.Map)
		for _, e := range counts {
			if n, _ := number(e.Value); n > 0 {
				delays.add(vhost.text("hostname"), e.Key, plainNumber(n))
			}
		}
		users, _ := vhost.get("slowedUsers").(client.Map)
		for _, e := range users {
			slowed.add(vhost.text("hostname"), e.Key, joinItems(e.Value))
		}
	}
	for _, t := range []table{delays, slowed} {
		if len(t.rows) > 0 {
			p.printTable(t)
		}
	}
}
