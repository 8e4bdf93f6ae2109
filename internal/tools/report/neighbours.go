package report

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"qdrouter/management/client"
)

// This file reports the traffic on connections between routers (MG 7.10).

var trafficAttributes = strings.Fields("roundTripMicroseconds sentBytesPerSecond receivedBytesPerSecond queueingDelayMicroseconds saturated usedBy")

const relieveNetwork = "add bandwidth, or give bulk traffic a lower priority or a rate limit"

func leadsToRouter(conn row) bool {
	return conn.text("role") == "edge" || conn.text("role") == "inter-router"
}

// printNeighbours implements --neighbours.
func (p *routerView) printNeighbours(frame bool) error {
	conns, err := p.query("connection", append([]string{"identity", "container", "role", "compression", "wireBytes", "uncompressedBytes"}, trafficAttributes...), 0)
	if err != nil {
		return err
	}
	if err := p.printFrame(frame); err != nil {
		return err
	}
	t := table{title: "Neighbours", heads: []string{"id", "router", "role", "round trip", "sent", "received", "queueing", "saturated", "compression"}}
	users := table{title: "\nUsers of Saturated Connections", heads: []string{"id", "sent", "address", "client"}}
	shown := 0
	for c := range conns.all() {
		if !leadsToRouter(c) || (p.opts.Limit > 0 && shown == p.opts.Limit) {
			continue
		}
		shown++
		t.add(c.text("identity"), c.text("container"), c.text("role"), delayText(c.get("roundTripMicroseconds")),
			bitRate(c.get("sentBytesPerSecond")), bitRate(c.get("receivedBytesPerSecond")), delayText(c.get("queueingDelayMicroseconds")),
			map[any]string{true: "yes", false: "no", nil: "-"}[c.get("saturated")], compressionText(c))
		for _, s := range sharesOf(c) {
			who := "-"
			if s.client != (peerIdentity{}) {
				who = p.opts.peerLabel(s.client)
			}
			users.add(c.text("identity"), bitRate(s.rate), cmp.Or(s.address, "-"), who)
		}
	}
	if shown == 0 {
		fmt.Fprintln(p.out, "No Connections to Other Routers")
		return nil
	}
	p.printTable(t)
	if len(users.rows) > 0 {
		p.printTable(users)
	}
	return nil
}

func delayText(microseconds any) string {
	switch n, ok := number(microseconds); {
	case !ok:
		return "-"
	case n < 1e6:
		return fmt.Sprintf("%.1f ms", float64(n)/1e3)
	default:
		return fmt.Sprintf("%.1f s", float64(n)/1e6)
	}
}

func bitRate(bytesPerSecond any) string {
	switch n, ok := number(bytesPerSecond); {
	case !ok:
		return "-"
	case n*8 < 1e6:
		return fmt.Sprintf("%.1f kbit/s", float64(n)*8/1e3)
	default:
		return fmt.Sprintf("%.1f Mbit/s", float64(n)*8/1e6)
	}
}

// A share is an item of a connection's usedBy.
type share struct {
	address string
	client  peerIdentity
	rate    int64
	limited bool
}

func sharesOf(conn row) (shares []share) {
	list, _ := conn.get("usedBy").([]any)
	for _, item := range list {
		m, _ := item.(client.Map)
		bytes, _ := m.Get("bytesPerSecond")
		limited, _ := m.Get("limited")
		rate, _ := number(bytes)
		shares = append(shares, share{m.Text("address"), peerIdentity{m.Text("host"), m.Text("container"), m.Text("user")}, rate, limited == true})
	}
	return shares
}

func (s share) String() string {
	who := "messages"
	if s.client != (peerIdentity{}) {
		who = s.client.String()
	}
	return fmt.Sprintf("%s for %s (%s)", who, cmp.Or(s.address, "unknown addresses"), bitRate(s.rate))
}

// maxNamedShares is how many users of a connection a sentence names.
const maxNamedShares = 3

// addSaturated records a router's saturated connections, and files each under the addresses that it limits.
func (n *snapshot) addSaturated(s *routerState, conns *rows) {
	for c := range conns.all() {
		if !c.isTrue("saturated") {
			continue
		}
		why := reason{code: "saturated", router: s.router, connection: c.text("identity"), option: s.targetOption(), severity: severityNormal, keepOpen: true,
			text: fmt.Sprintf("The network link from router %s to router %s is the limit: it carries %s, and messages wait up to %s for it",
				s.router, c.text("container"), bitRate(c.get("sentBytesPerSecond")), delayText(c.get("queueingDelayMicroseconds")))}
		shares := sharesOf(c)
		var names []string
		for _, u := range shares[:min(len(shares), maxNamedShares)] {
			names = append(names, u.String())
		}
		if len(shares) > len(names) {
			names = append(names, fmt.Sprintf("and %d more", len(shares)-len(names)))
		}
		if len(names) > 0 {
			why.hint = "It is used by " + strings.Join(names, ", ") + "."
		}
		s.saturated = append(s.saturated, why)
		for _, u := range shares {
			if u.limited && u.address != "" {
				a := n.address(u.address)
				a.reasons = append(a.reasons, why)
			} else if u.limited {
				n.slowedAnywhere = append(n.slowedAnywhere, why)
			}
		}
	}
}

// dropNetworkSymptoms removes the reasons that a saturated connection explains. What a consumer's own router says about it stands.
func (d *diagnosis) dropNetworkSymptoms() {
	if !d.has("saturated") {
		return
	}
	d.reasons = slices.DeleteFunc(d.reasons, func(r reason) bool {
		return slices.Contains([]string{"unsettled", "no-credit", "not-reading", "unmatched"}, r.code) && (r.connection == "" || r.relay)
	})
}

// checkSaturation warns about saturated connections. Messages still flow, so that is not an outage.
func (x *healthCheck) checkSaturation(p *routerState) error {
	found := x.limitedList("network links of router "+p.router+" are saturated", p.targetOption().qdstat("--neighbours"))
	defer found.close()
	for _, r := range p.saturated {
		found.add(severityWarning, func() finding { return finding{router: p.router, text: r.sentence(), next: r.nextStep()} })
	}
	return nil
}

// compressionText says whether a connection is compressed, and how well.
func compressionText(c row) string {
	state, _ := c.get("compression").(string)
	wire, _ := c.get("wireBytes").(int64)
	plain, _ := c.get("uncompressedBytes").(int64)
	if state != "deflate" || plain <= 0 {
		return cmp.Or(state, "-")
	}
	return fmt.Sprintf("to %d %%", 100*wire/plain)
}
