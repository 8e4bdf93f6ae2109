package config

import (
	"errors"
	"fmt"
	"slices"
	"testing"
)

// CFG B42.
func TestEachBrokerGetsTheSectionsOfOneText(t *testing.T) {
	const own = followerFile + "broker { name: a; dataDir: /a }\nbroker { name: b; dataDir: /b }\nsubscription { topic: t; name: s; broker: a }\n"
	const topic = "topic { name: t; broker: a; routers: * }\n"
	// text has an address, and a queue and a template at each broker. Their names start with label.
	text := func(serial int, label, more string) *SharedText {
		data := fmt.Sprintf("version { serial: %d }\naddress { prefix: %s }\n%s", serial, label, more)
		for _, broker := range []string{"a", "b"} {
			data += fmt.Sprintf("queue { name: %s.%sq; broker: %[2]s; routers: * }\nqueueTemplate { prefix: %[1]s.%[2]st; broker: %[2]s; routers: * }\n", label, broker)
		}
		parsed, err := ParseShared(label+".conf", []byte(data))
		if err != nil {
			t.Fatal(err)
		}
		return parsed
	}
	routers, older, tie, newer := text(2, "routers", topic), text(1, "older", topic), text(2, "tie", topic), text(3, "newer", topic)
	for name, c := range map[string]struct {
		a, b         *SharedText // the texts in the stores
		wantA, wantB string      // the labels of the brokers' sections; "" = the store's text is refused
	}{
		"new stores":                         {nil, nil, "routers", "routers"},
		"the same and a lower serial":        {routers, older, "routers", "routers"},
		"a tie":                              {routers, tie, "routers", "tie"},
		"a higher serial":                    {newer, nil, "newer", "routers"},
		"two superseding texts":              {tie, newer, "tie", "newer"},
		"an invalid address":                 {text(3, "x", topic+"address { later: 1 }\n"), nil, "x", "routers"},
		"an invalid queue of another broker": {text(3, "x", topic+"queue { name: y; broker: b; later: 1; routers: * }\n"), nil, "x", "routers"},
		"an invalid queue":                   {text(3, "x", topic+"queue { name: y; broker: a; later: 1; routers: * }\n"), tie, "", "tie"},
		"a queue without a broker":           {nil, text(3, "x", "queue { name: y; routers: * }\n"), "routers", ""},
		"no topic for an own subscription":   {text(3, "x", ""), nil, "", "routers"},
		"a conflict with a running entity":   {tie, text(3, "running", topic), "tie", ""},
	} {
		t.Run(name, func(t *testing.T) {
			before, err := mergeShared(own, routers.Name, string(routers.Data))
			if err != nil {
				t.Fatal(err)
			}
			stored := map[string]*SharedText{"a": c.a, "b": c.b}
			check := func(trial *Config) error {
				if slices.Contains(sharedNames(trial), "running.bq") {
					return errors.New("conflict")
				}
				return nil
			}
			cfg, refusals := before.WithStoredTexts(stored, check)
			want := []string{"routers"}
			for broker, label := range map[string]string{"a": c.wantA, "b": c.wantB} {
				if label != "" {
					want = append(want, label+"."+broker+"q", label+"."+broker+"t")
				}
				if got := cfg.SharedTextOf(broker); (got == nil) != (label == "") || got != nil && got.Name != label+".conf" {
					t.Errorf("broker %s has the text %v, want %q", broker, got, label)
				}
			}
			got := slices.DeleteFunc(sharedNames(cfg), func(name string) bool { return name == "t" })
			if slices.Sort(got); !slices.Equal(got, slices.Sorted(slices.Values(want))) {
				t.Errorf("the shared sections are %q, want %q", got, want)
			}
			if (refusals != nil) != (c.wantA == "" || c.wantB == "") {
				t.Errorf("the refusals are %v", refusals)
			}
			if len(cfg.Of("subscription")) != 1 {
				t.Error("the own subscription is missing")
			}
			if again, _ := cfg.WithStoredTexts(stored, check); again != cfg {
				t.Error("the same stores give another configuration")
			}
		})
	}
}
