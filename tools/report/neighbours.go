package report

import (
	"cmp"
	"fmt"
	"strings"
	"time"

	"qdrouter/internal/problem"
)

// This file reports the traffic on connections between routers (MG 7.10).

var trafficAttributes = strings.Fields("roundTripMicroseconds sentBytesPerSecond receivedBytesPerSecond queueingDelayMicroseconds saturated usedBy")

func leadsToRouter(conn row) bool {
	return conn.text("role") == "edge" || conn.text("role") == "inter-router"
}

// printNeighbours implements --neighbours.
func (p *routerView) printNeighbours(frame bool) error {
	conns, err := p.queryAndFrame(frame, "connection", append([]string{"identity", "container", "role", "compression", "wireBytes", "uncompressedBytes"}, trafficAttributes...), 0)
	if err != nil {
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
	if n, ok := number(microseconds); ok {
		return problem.Delay(time.Duration(n) * time.Microsecond)
	}
	return "-"
}

func bitRate(bytesPerSecond any) string {
	if n, ok := number(bytesPerSecond); ok {
		return problem.BitRate(n)
	}
	return "-"
}

// A share is an item of a connection's usedBy.
type share struct {
	address string
	client  peerIdentity
	rate    int64
	limited bool
}

func sharesOf(conn row) (shares []share) {
	for _, m := range mapsIn(conn.get("usedBy")) {
		shares = append(shares, share{m.Text("address"), peerIdentity{m.Text("host"), m.Text("container"), m.Text("user")}, m.Number("bytesPerSecond"), isSet(m, "limited")})
	}
	return shares
}

// addSaturated files each of a router's saturated connections under the addresses that it limits.
func (n *snapshot) addSaturated(s *routerState, conns *rows) {
	for c := range conns.all() {
		if !c.isTrue("saturated") {
			continue
		}
		shares := sharesOf(c)
		use := problem.Saturation{From: s.router, To: c.text("container"), Rate: c.number("sentBytesPerSecond"),
			Delay: time.Duration(c.number("queueingDelayMicroseconds")) * time.Microsecond}
		for _, u := range shares {
			use.Shares = append(use.Shares, problem.Share{Address: u.address, Client: u.client.peer(), Rate: u.rate})
		}
		why := reason{code: codeSaturated, text: use.Text(), router: s.router, connection: c.text("identity"), option: s.targetOption(), severity: severityNormal, keepOpen: true}
		if len(shares) > 0 {
			why.hint = use.Users() + "."
		}
		for _, u := range shares {
			if u.limited && u.address != "" {
				a := n.address(u.address)
				a.reported = append(a.reported, why)
			} else if u.limited {
				n.slowedAnywhere = append(n.slowedAnywhere, why)
			}
		}
	}
}

// compressionText says whether a connection is compressed, and how well.
func compressionText(c row) string {
	state, wire, plain := c.text("compression"), c.number("wireBytes"), c.number("uncompressedBytes")
	if state != "deflate" || plain <= 0 {
		return cmp.Or(state, "-")
	}
	return fmt.Sprintf("to %d %%", 100*wire/plain)
}
