package plan

import (
	"fmt"
	"strings"
	"testing"

	"qdrouter/config"
)

var trading = fleet + "queue { name: sales; routers: hubs }\nqueue { name: ${router}.prices; routers: shops }\n"

func TestPlanWarnsOfALostTarget(t *testing.T) {
	for _, c := range []struct {
		edits []string // pairs of old and new text
		want  string   // the start of the only warning; "" = none
	}{
		{[]string{"name: sales", "name: sale"}, "n.conf:5: queue forwardTo: the file no longer declares 'sales', so the messages of the queue ${router}.sales"},
		{[]string{"name: ${router}.prices", "name: ${router}.price"}, "n.conf:6: subscription forwardTo: the file no longer declares 'shop1.prices'"},
		{[]string{"prices; routers: shops", "prices; routers: shop1"}, "n.conf:6: subscription forwardTo: the file no longer declares 'shop2.prices'"},
		{[]string{"prices; routers: shops", "prices; routers: shop*"}, ""},
		{[]string{": sales", ": takings"}, ""},
		{[]string{"queue { name: sales", "topic { name: sales"}, ""},
		{[]string{"queue { name: sales", "autoLink { address: sales; direction: out; connection: c"}, ""},
		{[]string{"queue { name: ${router}.prices", "queueTemplate { prefix: ${router}"}, ""},
		{[]string{"forwardTo: sales", "forwardTo: elsewhere"}, ""},
		{[]string{"site { name: shop2;", "# "}, ""},
	} {
		p, err := Between(parse(t, trading), parse(t, strings.NewReplacer(c.edits...).Replace(trading)), Network{Self: "hub1"})
		if got := strings.Join(p.Warnings, "\n"); err != nil || len(p.Warnings) != min(len(c.want), 1) || !strings.HasPrefix(got, c.want) {
			t.Errorf("%q: error %v and the warnings %q, want %q", c.edits, err, got, c.want)
		}
	}
}

func BenchmarkLostTargetsOf10000Sites(b *testing.B) {
	var text strings.Builder
	text.WriteString(trading)
	for i := range 10_000 {
		fmt.Fprintf(&text, "site { name: s%d; group: shops }\n", i)
	}
	old, _ := config.ParseNumbered("n.conf", []byte(text.String()), 1, nil)
	next, _ := config.ParseNumbered("n.conf", []byte(strings.Replace(text.String(), "${router}.prices", "${router}.price", 1)), 2, nil)
	for b.Loop() {
		(&planner{old: old, next: next}).warnOfLostTargets()
	}
}
