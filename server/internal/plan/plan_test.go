package plan

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"qdrouter/config"
)

func key(n int) string { return fmt.Sprintf("SHA256:%043d", n) }

var fleet = "hubs { key: " + key(0) + "; addresses: hub1=h:1 }\nsiteGroup { name: shops; sends: sales }\n" +
	"site { name: shop1; key: " + key(1) + "; group: shops }\nsite { name: shop2; key: " + key(2) + "; group: shops }\n" +
	"queue { name: ${router}.sales; forwardTo: sales; routers: shops }\n" +
	"subscription { name: prices::${site}; forwardTo: ${site}.prices; forEach: shops; routers: hubs }\n"

const plain = "queue { name: sales; routers: hub1 }\nqueue { name: ${router}.sales; routers: shop* }\naddress { prefix: a; routers: later }\n"

func parse(t *testing.T, text string) *config.SharedText {
	t.Helper()
	parsed, err := config.ParseNumbered("n.conf", []byte(text), 1, nil)
	if err != nil {
		t.Fatal(err)
	}
	return parsed
}

func TestPlan(t *testing.T) {
	const shop2 = "site { name: shop2;"
	for _, c := range []struct {
		text  string
		edits []string // pairs of old and new text
		want  string   // the lines, affected sites, retirements, warnings and error
	}{
		{fleet, []string{"hubs {", "# a comment\nhubs {"}, "[] [] [] [] <nil>"},
		{fleet, []string{shop2, "site { name: shop3; key: " + key(3) + "; group: shops }\n" + shop2},
			"[admits   shop3 adds     queue ${router}.sales at shop3 adds     subscription prices::${site} for shop3 at hub1] [shop3] [] [] <nil>"},
		{fleet, []string{shop2, "# "}, "[] [] [{shop2 [{subscription prices::shop2}]}] [] <nil>"},
		{fleet, []string{shop2, "subscription { name: prices::shop2; forwardTo: shop2.prices; routers: hubs }\n# "}, "[] [] [{shop2 []}] [] <nil>"},
		{fleet, []string{key(2), key(3)}, "[admits   a new login of shop2] [shop2] [] [] <nil>"},
		{fleet, []string{"key: " + key(2) + "; ", ""}, "[REMOVES  the login at shop2] [shop2] [] [] <nil>"},
		{fleet, []string{"sends: sales", "sends: sales; maxSenders: 5"}, "[changes  siteGroup shops at shop1, shop2: maxSenders (none) -> 5] [shop1 shop2] [] [] <nil>"},
		{fleet, []string{"h:1", "h:2"}, "[changes  hubs: addresses hub1=h:1 -> hub1=h:2] [shop1 shop2] [] [] <nil>"},
		{fleet, []string{"${site}.prices", "${site}.news"},
			"[changes  subscription prices::${site} for shop1, shop2 at hub1: forwardTo ${site}.prices -> ${site}.news] [] [] [] <nil>"},
		{fleet, []string{"routers: shops", "routers: shop1"}, "[REMOVES  queue ${router}.sales at shop2] [shop2] [] [] <nil>"},
		{fleet, []string{"routers: shops", "routers: shops, Shop*"}, "n.conf:5: queue routers: 'Shop*' selects no hub"},
		{fleet + "queue { name: shop2.x; routers: shop2 }\n", []string{shop2, "# "}, "n.conf:7: queue routers: 'shop2' selects no hub"},
		{fleet + "address { prefix: a; routers: away }\n", []string{"h:1", "h:2"}, "[] [] <nil>"},
		{fleet, []string{"; sends: sales", "", "queue {", "# "}, "n.conf:2: siteGroup sends: the queue ${router}.sales is removed together"},
		{fleet, []string{"sends: sales", "sends: takings", "forwardTo: sales", "forwardTo: takings"}, "[] [] <nil>"},

		{plain, []string{"shop*", "shop1"}, "[REMOVES  queue ${router}.sales at shop2] [] [] [] <nil>"},
		{plain, []string{"shop*", "Shop*"}, "n.conf:2: queue routers: 'Shop*' selects no known router, while the edit takes"},
		{plain, []string{"hub1", "hub2"}, "[REMOVES  queue sales at hub1] [] [] [] <nil>"},
		{plain, []string{"hub1", "hub1, hub3"}, "[] [] [] [n.conf:1: queue routers: 'hub3' selects no router that hub1 knows] <nil>"},
	} {
		next := strings.NewReplacer(c.edits...).Replace(c.text)
		p, err := Between(parse(t, c.text), parse(t, next), Network{Self: "hub1", Followers: []string{"shop1", "shop2"}, Others: []string{"hub2"}})
		if got := fmt.Sprint(p.Changes, p.Affected, p.Retired, p.Warnings, err); !strings.Contains(got, c.want) {
			t.Errorf("%q:\ngot  %s\nwant %s", c.edits, got, c.want)
		}
	}
}

func TestRetirementsTravelWithLaterTexts(t *testing.T) {
	text := parse(t, fleet)
	advance := func(next string) string {
		t.Helper()
		parsed := parse(t, next)
		p, err := Between(text, parsed, Network{Self: "hub1"})
		if err != nil {
			t.Fatal(err)
		}
		text = parsed.Renumbered(text.Serial+1, p.Retirements(text, parsed))
		return fmt.Sprint(text.Retired)
	}
	without := strings.Replace(fleet, "site { name: shop2;", "# ", 1)
	for _, step := range [][2]string{
		{without, "[{shop2 [prices::shop2] 1}]"},
		{without + "# later\n", "[{shop2 [prices::shop2] 1}]"},
		{fleet, "[]"},
	} {
		if got := advance(step[0]); got != step[1] {
			t.Errorf("serial %d has the retirements %s, want %s", text.Serial, got, step[1])
		}
	}
	text = text.Renumbered(text.Serial, slices.Repeat([]config.Retirement{{Site: "old"}}, maxRetirements))
	if advance(without); len(text.Retired) != maxRetirements || text.Retired[maxRetirements-1].Site != "shop2" {
		t.Errorf("%d retirements, of which the last is %v", len(text.Retired), text.Retired[len(text.Retired)-1])
	}
}
