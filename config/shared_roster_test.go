package config

import (
	"fmt"
	"strings"
	"testing"
)

func testKey(n int) string { return fmt.Sprintf("SHA256:%043d", n) }

var fleetText = "hubs { key: " + testKey(0) + "; addresses: hub1=hub1.example.com:5702, hub2=[::1]:5702 }\n" + // line 1
	"siteGroup { name: shops; sends: sales, takings.${site} }\n" +
	"site { name: shop1; key: " + testKey(1) + "; group: shops }\n" +
	"site { name: shop2; user: CN=shop2; group: shops }\n" +
	"queue { name: ${router}.sales; forwardTo: sales; routers: shops }\n" +
	"topic { name: prices; lastValueKey: article; routers: hubs }\n" +
	"subscription { name: prices::${site}; forwardTo: ${site}.prices; forEach: shops; routers: hubs }\n" // line 7

func checkFleet(name, text string) (*SharedText, error) {
	t, err := ParseNumbered(name, []byte(text), 1, nil)
	if err == nil {
		_, err = t.Check()
	}
	return t, err
}

func TestRosterMistakesAreLocated(t *testing.T) {
	const vhost = `vhost { hostname: a; routers: %s; groups: {"g": {"users": "*", "remoteHosts": "%s", "targets": "${router}.x, y.${user}"}} }`
	for line, want := range map[string]string{
		"site { name: shop3; group: shops }":                                        "",
		"queue { name: ${router}.t; forwardTo: takings.${router}; routers: shops }": "",
		"queue { name: shop1.sales; maxCount: 5; routers: shop1 }":                  "",
		"queue { name: scratch; waypoint: no; routers: shops }":                     "",
		"queueTemplate { prefix: ${router}.jobs; routers: shops }":                  "",
		"subscription { name: prices::shop1; routers: hubs }":                       "",
		fmt.Sprintf(vhost, "shops, shop1", "10.0.0.1-10.0.0.9, localhost"):          "",

		"site { name: shop.3; group: shops }":                                   "8: site name: 'shop.3' is not valid",
		"site { name: shop1; group: shops }":                                    "8: site name: another site is already named",
		"site { name: hub2; group: shops }":                                     "8: site name: a hub has the id",
		"site { name: shops; group: shops }":                                    "8: site name: a siteGroup is already named",
		"site { name: hubs; group: shops }":                                     "8: site name: 'hubs' is reserved",
		"site { name: shop3; group: shop }":                                     "8: site group: there is no siteGroup 'shop'; did you mean 'shops'?",
		"site { name: shop3 }":                                                  "8: site group: this attribute is required",
		"site { name: shop3, group: shops }":                                    `8: site group: write ";"`,
		"site { name: shop3; kye: x; group: shops }":                            "8: site kye: unknown attribute",
		"site { name: shop3; key: MC4CAQAwBQYDK2VwBCIEI; group: shops }":        "8: site key: a key is given by its fingerprint",
		"site { name: shop3; key: " + testKey(1) + "; group: shops }":           "8: site key: the site shop1 has the same key",
		"site { name: shop3; key: " + testKey(0) + "; group: shops }":           "8: site key: this is a key of the hubs",
		"site { name: shop3; user: CN=shop2; group: shops }":                    "8: site user: the site shop2 has the same user",
		"site { name: shop3; key: " + testKey(3) + "; user: u; group: shops }":  "8: site user: a site has either",
		"hubs { addresses: a=b:1 }":                                             "8: hubs: line 1 already has this section",
		"siteGroup { name: g; sends: a b }":                                     "8: siteGroup sends: 'a b' has a space",
		"siteGroup { name: g; sends: $management }":                             "8: siteGroup sends: '$management' is not an application's address",
		"siteGroup { name: g; receives: amqp:/_topo/* }":                        "8: siteGroup receives: 'amqp:/_topo/*' is not an application's address",
		"siteGroup { name: g; sends: a.*.b }":                                   "8: siteGroup sends: 'a.*.b' has a wildcard",
		"siteGroup { name: g; maxPriority: 2 }":                                 "8: siteGroup",
		"queue { name: sales; routers: shops }":                                 "8: queue: the site shop1 cannot have 'sales'",
		"queue { name: ${router}-sales; routers: shops }":                       "a dot: write ${router}.sales",
		"queue { name: sales.${router}; routers: shops }":                       "a dot: write ${router}.sales",
		"queue { name: ${site}.sales; routers: shops }":                         "a dot: write ${router}.sales",
		"queue { name: ${site}-x; forEach: shops; routers: shops }":             "a dot: write ${router}.x, without forEach",
		"listener { port: 1 }":                                                  "and in a roster hubs, siteGroup, site and vhost",
		"queue { name: shop2.x; routers: hubs }":                                "8: queue: 'shop2.x' belongs to the site shop2",
		"queue { name: shop2/x; routers: hubs }":                                "8: queue: 'shop2/x' belongs to the site shop2",
		"queue { name: shop2; routers: hubs }":                                  "8: queue: 'shop2' belongs to the site shop2",
		"queueTemplate { prefix: shop2; routers: hubs }":                        "8: queueTemplate: 'shop2' belongs to the site shop2",
		"queue { name: ${site}.x; forEach: shops; routers: hubs }":              "8: queue: 'shop1.x' belongs to the site shop1",
		"queue { name: ${router}.t; forwardTo: takings.shop1; routers: shops }": "8: queue forwardTo: the site shop2 may not send to 'takings.shop1'",
		"queue { name: ${router}.sales; routers: shops }":                       "8: queue name",
		"queue { name: q; forEach: shops; routers: hubs }":                      "8: queue forEach: every copy would define 'q'",
		"queue { name: q.${site}; forEach: Shops; routers: hubs }":              "8: queue forEach: there is no siteGroup 'Shops'",
		"queue { name: q.${site}; routers: hubs }":                              "8: queue name: ${site} needs the attribute forEach",
		"queue { name: q.${site}; maxCount: x; forEach: shops; routers: hubs }": "8: queue maxCount",
		fmt.Sprintf(vhost, "shop*", "*"):                                        "8: vhost routers: only sites can share a vhost",
		fmt.Sprintf(vhost, "shops", "till.example.com"):                         "8: vhost groups: 'till.example.com' in remoteHosts",
	} {
		_, err := checkFleet("n.conf", fleetText+line+"\n")
		if got := fmt.Sprint(err); (want == "") != (err == nil) || !strings.Contains(got, want) || strings.Contains(got, "MC4CAQ") {
			t.Errorf("%s: error %v, want %q", line, err, want)
		}
	}
	if _, err := checkFleet("n.conf", fleetText[strings.Index(fleetText, "\n")+1:]); !strings.Contains(fmt.Sprint(err), "n.conf:1: siteGroup: a file that lists sites needs") {
		t.Errorf("without hubs: error %v", err)
	}
}

func TestForEachIsBounded(t *testing.T) {
	var text strings.Builder
	text.WriteString(fleetText)
	for i := range 500 {
		fmt.Fprintf(&text, "site { name: s%d; group: shops }\naddress { prefix: a%[1]d.${site}; forEach: shops }\n", i)
	}
	parsed, _ := ParseNumbered("n.conf", []byte(text.String()), 1, nil)
	if problems := parsed.parsed().problems; len(problems) != 1 || !strings.Contains(problems[0].Error(), "may have 200000 sections") {
		t.Errorf("problems %v, want the limit", problems)
	}
}

func TestExcerptGivesASiteItsSectionsOnly(t *testing.T) {
	yaml := "- hubs: {key: [" + testKey(0) + "], addresses: [hub1=h:1]}\n- siteGroup: {name: shops, sends: [sales]}\n" +
		"- site: {name: shop1, group: shops}\n- site: {name: shop2, group: shops}\n- queue: {name: payroll, routers: hubs}\n" +
		"- queue: {name: '${router}.sales', forwardTo: sales, maxCount: 9007199254740993, durable: true, routers: [shops]}\n"
	own, err := Parse("shop.conf", FormatConf, []byte("router { id: shop1 }\nroster { keyFile: k; hubs: first:5702; hubKey: "+testKey(0)+" }\n"))
	if err != nil {
		t.Fatal(err)
	}
	for name, text := range map[string]string{"n.conf": fleetText, "n.yaml": yaml} {
		whole, err := checkFleet(name, text)
		if err != nil {
			t.Fatal(err)
		}
		data := whole.Excerpt("shop1")
		if string(data) != string(whole.Renumbered(2, nil).Excerpt("shop2")) || strings.Contains(string(data), "shop") || strings.Contains(string(data), "pr") {
			t.Errorf("%s: the excerpt depends on the site or the serial, or has other sections: %s", name, data)
		}
		excerpt, err := ParseNumbered(ExcerptName, data, 1, nil)
		if err != nil {
			t.Fatal(err)
		}
		want, _ := own.WithShared(whole)
		got, err := own.WithShared(excerpt)
		if err != nil || len(got.Entities) != len(want.Entities) || len(got.Of("queue")) != 1 || len(got.Of("connector")) != len(whole.Roster().Hubs())+1 {
			t.Fatalf("%s: error %v, and the entities %v", name, err, got.Entities)
		}
		for i, e := range got.Entities {
			if !e.HasSameSettings(want.Entities[i]) {
				t.Errorf("%s: the excerpt gives %v, and the whole text %v", name, e.Attrs, want.Entities[i].Attrs)
			}
		}
		if unlisted, err := ParseShared(ExcerptName, whole.Excerpt("depot")); err != nil || unlisted.Roster() != nil || len(unlisted.Sections()) > 0 {
			t.Errorf("%s: an unlisted router gets %s, with the error %v", name, whole.Excerpt("depot"), err)
		}
	}
}

func TestRosterSectionOfTheOwnFile(t *testing.T) {
	site := "roster { keyFile: k; hubs: h:1; hubKey: " + testKey(0) + " }\n"
	for text, want := range map[string]string{
		"router { id: a }\nroster { keyFile: k }": "",
		"router { id: a }\nroster { keyFile: k }\nbroker { dataDir: d }\nbrokerCluster { members: a=10.0.0.1:1, b=10.0.0.2:1; routerPort: 2 }": "",
		"router { id: a }\n" + site:                                    "",
		"roster { keyFile: k }":                                        "needs an id",
		"router { id: a }\nroster { port: 1 }":                         "set either keyFile or sslProfile",
		"router { id: a }\nroster { sslProfile: p }":                   "Cannot find sslProfile 'p'",
		"router { id: a }\nroster { keyFile: k; hubs: h }":             "'h' does not have the form HOST:PORT",
		"router { id: a }\nroster { keyFile: k; hubs: h:1 }":           "a site has hubKey",
		"router { id: a; mode: edge }\nroster { keyFile: k }":          "needs mode interior",
		"router { id: a.b }\n" + site:                                  "the name of its site",
		"router { id: a }\nsharedConfiguration { from: h }\n" + site:   "remove the sharedConfiguration section",
		"router { id: a }\nconnector { host: h; role: edge }\n" + site: "remove the connectors of role edge",
		"router { id: a }\nsiteGroup { name: g }":                      "if this is a shared file",
		"router { id: a }\nvhost { hostname: $roster }":                "reserved",
	} {
		if _, err := Parse("r.conf", FormatConf, []byte(text+"\n")); (want == "") != (err == nil) || !strings.Contains(fmt.Sprint(err), want) {
			t.Errorf("%s\nerror %v, want %q", text, err, want)
		}
	}
}

func TestHubsKeySecuresOnlyLinksWithoutALogin(t *testing.T) {
	c, err := Parse("r.conf", FormatConf, []byte("router { id: a }\nroster { keyFile: k }\nlistener { port: 1; role: inter-router }\n"+
		"listener { port: 2; role: inter-router; authenticatePeer: no }\nlistener { port: 3 }\nlistener { port: 4; role: edge }\n"))
	if err != nil {
		t.Fatal(err)
	}
	for _, e := range c.Of("listener") {
		want := map[string]string{"1": HubsProfile, "5702": SitesProfile}[e.Str("port")]
		if e.Str("sslProfile") != want || e.RequiresLogin(false) != (want != "") || e.Bool("requireSsl") != (want != "") {
			t.Errorf("the listener has %v, want the profile %q", e.Attrs, want)
		}
	}
}

func TestWhichSectionsDefineTheSameThing(t *testing.T) {
	const link, route = "autoLink { address: a; direction: in; ", "linkRoute { prefix: a; direction: in; "
	for _, c := range []struct {
		ofGroup, ofSite string
		replaces        bool
	}{
		{link + "name: x; containerId: A", link + "name: y; containerId: B", false},
		{link + "name: x; containerId: A", link + "name: y; containerId: A", false},
		{link + "name: x; containerId: A", link + "name: x; containerId: B", true},
		{link + "containerId: A", link + "containerId: B", false},
		{link + "containerID: A", link + "containerID: B", false},
		{link + "connection: A", link + "connection: B", false},
		{link + "connection: A", link + "containerId: A", false},
		{link + "connection: A; externalAddr: x", link + "connection: A; externalAddr: y", false},
		{link + "connection: A", link + "connection: A; phase: 2", false},
		{link + "connection: A", link + "connection: A; fallback: yes", false},
		{link + "connection: A", link + "connection: A; fallback: no; mode: shared", true},
		{link + "connection: A", "autoLink { address: a; direction: out; connection: A", false},
		{route + "name: x; connection: A", route + "name: y; connection: B", false},
		{route + "connection: A", route + "connection: B", false},
		{route + "connection: A", route + "connection: A; addExternalPrefix: x", true},
		{route + "connection: A", "linkRoute { pattern: a; direction: in; connection: A", false},
		{"address { prefix: a", "address { pattern: a", false},
		{"address { prefix: a", "address { prefix: a; distribution: closest", true},
		{"vhost { id: a", "vhost { id: b", false},
		{"vhost { id: a", "vhost { hostname: a", true},
		{"queue { name: q; broker: a", "queue { name: q; broker: b", false},
		{"queue { name: ${router}.q", "queue { name: shop1.q", true},
		{"queueTemplate { prefix: q; broker: a", "queueTemplate { prefix: q; broker: b", false},
		{"subscription { name: s; topic: a", "subscription { name: s; topic: b", false},
		{"subscription { name: s; topic: a", "subscription { name: a::s", true},
	} {
		sections := c.ofGroup + "; routers: shop* }\n" + c.ofSite + "; routers: shop1 }\n"
		roster, _, _ := strings.Cut(fleetText, "queue {")
		for text, want := range map[string]int{roster + sections: 2 - btoi(c.replaces), sections: 2} { // only a text with a roster replaces sections
			parsed, err := ParseNumbered("n.conf", []byte(text), 1, nil)
			if got := len(parsed.SectionsAt("shop1")); err != nil || got != want {
				t.Errorf("shop1 gets %d sections, with the error %v, want %d of\n%s", got, err, want, text)
			}
		}
	}
}
