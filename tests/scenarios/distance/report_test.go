package distance

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	. "qdrouter/tests/internal/client"
)

// The tests in this file cover MG 7.10.

var thinLine = line{80 * time.Millisecond, 800}

func TestToolsBlameASaturatedLink(t *testing.T) {
	t.Parallel()
	for address, size := range map[string]int{"plain": 16_000, "q1": 16_000, "routed.1": 16_000, "streamed": 200_000} {
		for _, way := range []string{"S to router C", "C to router S"} {
			forLayouts(t, address+"/from "+way[:1], thinLine, func(n *sites) {
				from, to, user := n.site, n.centre, `client-\d+ at \S+`
				if way[0] == 'C' {
					from, to = to, from
				}
				if from.ID == "E" || (from == n.centre && (address == "q1" || address == "routed.1")) {
					user = "messages"
				}
				n.sink(to, address)
				s := from.Connect(n.Simulation).Sender(Named, address)
				for range 3_600_000 / size {
					s.Send(Text(strings.Repeat("x", size)))
				}
				time.Sleep(15 * time.Second)
				limit := "The network link from router " + way + ` is the limit: it carries [78]\d\d\.\d kbit/s.* used by ` + user + " for " + address + " "
				n.ExpectReport(n.centre, address, "^"+address+": "+limit, "Also:")
				n.ExpectReport(n.centre, "doctor", "warn +"+limit, "FAIL|Address")
				time.Sleep(40 * time.Second)
				n.ExpectReport(n.centre, address, "not blocked", "network link")
			})
		}
	}
}

func TestSaturatedLinkExcusesNoOtherAddress(t *testing.T) {
	t.Parallel()
	forLayouts(t, "", thinLine, func(n *sites) {
		n.ExpectReport(n.centre, "neighbours", `S +\S+ +8\d\.\d ms .* 0\.0 ms +no`, "Users")
		n.flood(n.centre, n.site, "bulk", 2000, 4)
		n.site.Connect(n.Simulation).Receiver("stuck").Grant(10)
		s := n.centre.Connect(n.Simulation).Sender(Named, "stuck")
		for range 8 {
			s.Send(Text("m"))
			time.Sleep(2 * time.Second)
		}
		n.ExpectReport(n.centre, "stuck", "^stuck: Consumer .* has not settled", "network link")
		n.ExpectReport(n.centre, "neighbours", `(?s) ms +[78]\d\d\.\d kbit/s +[1-9]\S+ kbit/s +\S+ s +yes.* bulk +client-`, " no\n")
	})
}

func TestWhyFindsTheLinkOfAnAnonymousSender(t *testing.T) {
	t.Parallel()
	for _, address := range []string{"plain", "q1", "news"} {
		forLayouts(t, address, thinLine, func(n *sites) {
			from, to := n.site, n.centre
			if address == "news" {
				n.centre.Agent(n.Simulation).Must("CREATE", "topic", address, Attributes{})
				time.Sleep(time.Second)
				from, to = to, from
			}
			n.sink(to, address)
			time.Sleep(3 * time.Second)
			s := from.Connect(n.Simulation).Sender(Anonymous, address)
			for range 200 {
				s.Send(Text(strings.Repeat("x", 16_000)))
			}
			time.Sleep(15 * time.Second)
			if address == "plain" && from.ID == "S" && from.Role() == "edge" { // it passes on addresses that it does not know
				n.ExpectReport(n.centre, address, "Also: The network link .* used by client-.* may include this one", "Consumer")
			} else {
				n.ExpectReport(n.centre, address, "^"+address+": The network link", "Also:")
			}
			n.ExpectReport(n.centre, "doctor", "warn +The network link", "FAIL|Address")
		})
	}
}

// MG 7.10.
func TestAddressNamesASaturatedLinkAsItsLimit(t *testing.T) {
	t.Parallel()
	onLayout(t, "flood", "interior", thinLine, func(n *sites) {
		n.flood(n.site, n.centre, "bulk", 2000, 4)
		time.Sleep(15 * time.Second)
		rows := n.site.Query(n.Simulation, "router.address", "name", "blockedReason")
		i := slices.IndexFunc(rows, func(row Attributes) bool { return row["name"] == "M0bulk" })
		if i < 0 || !strings.Contains(fmt.Sprint(rows[i]["blockedReason"]), "The network link from router S to router C is the limit") {
			n.Errorf("the address bulk does not blame the link: %v", rows)
		}
	})
}
