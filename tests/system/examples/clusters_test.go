package examples

import (
	"fmt"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// The example with several clusters works as its README says.
func TestSeveralClustersExample(t *testing.T) {
	t.Parallel()
	out := runDemo(t, "several-clusters")
	rounds := strings.Count(out, " of 30 customers confirmed\n")
	if want := fmt.Sprintf("\n%d orders received, those of each customer in order\n", 30*rounds); rounds < 3 || !strings.Contains(out, want) {
		t.Errorf("no line %q\n%s", want, out)
	}
	var leaders []string
	for _, m := range regexp.MustCompile(`(?m)^c\d is led by Router\.(.)$`).FindAllStringSubmatch(out, -1) {
		leaders = append(leaders, m[1])
	}
	if last := slices.Sorted(slices.Values(leaders[max(0, len(leaders)-3):])); !slices.Equal(last, []string{"A", "B", "C"}) {
		t.Errorf("the leaders end at %v, want one at each router\n%s", last, out)
	}
	wantRows(t, out, "orders", `orders b. \d+ .*`, `orders b. \d+ .*`, `orders b. \d+ .*`)
}

// The cluster example works as its README says.
func TestClusterExample(t *testing.T) {
	t.Parallel()
	out := runDemo(t, "cluster")
	checkTenMessages(t, out, 2)
	const shown = `(?m)^  Cluster Name: c1\nCluster Status: ACTIVE\n  Cluster Size: 3\n       Members: ID=Router\.A URL=amqp:tcp:127\.0\.0\.1:\d+ STATUS=(ACTIVE|SILENT|READY)`
	if n := len(regexp.MustCompile(shown).FindAllString(out, -1)); n != 3 {
		t.Errorf("the cluster is shown %d times, want 3\n%s", n, out)
	}
	if n := strings.Count(out, "STATUS=READY"); n < 4 {
		t.Errorf("%d members follow, want two before and two after\n%s", n, out)
	}
}

// The two-sites example works as its README says.
func TestTwoSitesExample(t *testing.T) {
	t.Parallel()
	out := runDemo(t, "two-sites")
	checkTenMessages(t, out, 1)
	for _, shown := range []string{
		`(?m)^  from-a +events-of-a +running +1 `,
		`(?m)^  queue-a +site-b +copy +10 `,
		`(?m)^  queue-a +site-a +former +10 `,
	} {
		if !regexp.MustCompile(shown).MatchString(out) {
			t.Errorf("%q is not shown\n%s", shown, out)
		}
	}
}
