package config

import (
	"strings"
	"testing"
)

func TestRoutersOfANameInASharedText(t *testing.T) {
	text, err := ParseShared("network.conf", []byte(`version { serial: 1 }
		queue { name: sales; routers: Hub2, Hub* }
		subscription { name: till; topic: ${router}.prices; routers: shop* }
		queue { name: ${router}.to.${router}; routers: * }
		queueTemplate { prefix: jobs; routers: Hub }`))
	if err != nil {
		t.Fatal(err)
	}
	for name, want := range map[string]string{
		"sales": "Hub* Hub2", "shop1.prices::till": "shop1", "Hub.prices::till": "", "a.to.a": "a", "a.to.b": "", "jobs": "", "x": "",
	} {
		if got := strings.Join(text.NameHosts().Of(name), " "); got != want {
			t.Errorf("%s: got the routers %q, want %q", name, got, want)
		}
	}
}
