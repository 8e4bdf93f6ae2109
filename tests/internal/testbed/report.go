package testbed

import (
	"context"
	"fmt"
	"net"
	"regexp"
	"slices"
	"strings"
	"time"

	"qdrouter/management/client"
	"qdrouter/tools/report"
)

// ExpectReport checks the output of qdstat --doctor, --neighbours, --cluster, --replication or, for any other word, --why.
func (t *Simulation) ExpectReport(at *Router, what, want, unwanted string) {
	t.Helper()
	ctx, opts := t.Context(), report.Options{Now: time.Now, Concurrent: true}
	conn, err := client.Dial(ctx, client.Options{Connect: func(ctx context.Context) (net.Conn, error) {
		return t.Network.Host("operator").Dial(ctx, fmt.Sprint("127.0.0.1:", at.Clients))
	}})
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	var out strings.Builder
	switch what {
	case "doctor":
		_, err = report.Doctor(ctx, conn.Open, "$management", opts, &out)
	case "neighbours", "cluster", "replication":
		i := slices.IndexFunc(report.Reports, func(r report.Report) bool { return r.Name == what })
		err = report.Reports[i].Run(ctx, conn.Open, "$management", opts, &out)
	default:
		err = report.Why(ctx, conn.Open, "$management", what, opts, &out)
	}
	if err != nil || !regexp.MustCompile(want).MatchString(out.String()) || regexp.MustCompile(unwanted).MatchString(out.String()) {
		t.Errorf("%s: error %v, and output\n%s\nwant %s, and not %s", what, err, &out, want, unwanted)
	}
}
