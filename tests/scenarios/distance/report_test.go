package distance

import (
	"context"
	"fmt"
	"net"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"qdrouter/management/client"
	"qdrouter/management/client/report"
	. "qdrouter/tests/internal/client"
	. "qdrouter/tests/internal/testbed"
)

// The tests in this file cover MG 7.10.

// expectReport checks the output of qdstat --doctor, --neighbours or, for any other word, --why.
func (n *sites) expectReport(at *Router, what, want, unwanted string) {
	n.Helper()
	ctx, opts := n.Context(), report.Options{Now: time.Now}
	conn, err := client.Dial(ctx, client.Options{Connect: func(ctx context.Context) (net.Conn, error) {
		return n.Network.Host("operator").Dial(ctx, fmt.Sprint("127.0.0.1:", at.Clients))
	}})
	if err != nil {
		n.Fatal(err)
	}
	defer conn.Close()
	var out strings.Builder
	switch what {
	case "doctor":
		_, err = report.Doctor(ctx, conn.Open, "$management", opts, &out)
	case "neighbours":
		i := slices.IndexFunc(report.Reports, func(r report.Report) bool { return r.Name == what })
		err = report.Reports[i].Run(ctx, conn.Open, "$management", opts, &out)
	default:
		err = report.Why(ctx, conn.Open, "$management", what, opts, &out)
	}
	if err != nil || !regexp.MustCompile(want).MatchString(out.String()) || regexp.MustCompile(unwanted).MatchString(out.String()) {
		n.Errorf("%s: error %v, and output\n%s\nwant %s, and not %s", what, err, &out, want, unwanted)
	}
}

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
				n.expectReport(n.centre, address, "^"+address+": "+limit, "Also:")
				n.expectReport(n.centre, "doctor", "warn +"+limit, "FAIL|Address")
				time.Sleep(40 * time.Second)
				n.expectReport(n.centre, address, "not blocked", "network link")
			})
		}
	}
}

func TestSaturatedLinkExcusesNoOtherAddress(t *testing.T) {
	t.Parallel()
	forLayouts(t, "", thinLine, func(n *sites) {
		n.expectReport(n.centre, "neighbours", `S +\S+ +8\d\.\d ms .* 0\.0 ms +no`, "Users")
		n.flood(n.centre, n.site, "bulk", 2000, 4)
		n.site.Connect(n.Simulation).Receiver("stuck").Grant(10)
		s := n.centre.Connect(n.Simulation).Sender(Named, "stuck")
		for range 8 {
			s.Send(Text("m"))
			time.Sleep(2 * time.Second)
		}
		n.expectReport(n.centre, "stuck", "^stuck: Consumer .* has not settled", "network link")
		n.expectReport(n.centre, "neighbours", `(?s) ms +[78]\d\d\.\d kbit/s +[1-9]\S+ kbit/s +\S+ s +yes.* bulk +client-`, " no\n")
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
				n.expectReport(n.centre, address, "Also: The network link .* used by client-.* may include this one", "Consumer")
			} else {
				n.expectReport(n.centre, address, "^"+address+": The network link", "Also:")
			}
			n.expectReport(n.centre, "doctor", "warn +The network link", "FAIL|Address")
		})
	}
}
