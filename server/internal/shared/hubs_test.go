package shared

import (
	"fmt"
	"strings"
	"testing"
)

func TestProvenHubs(t *testing.T) {
	hubs := func(addresses, keys string) Hubs { return Hubs{strings.Fields(addresses), strings.Fields(keys)} }
	joined := hubs("a", "k")
	for _, c := range []struct{ listed, worked, want Hubs }{
		{Hubs{}, hubs("a", "k"), joined},
		{hubs("b c", "l"), hubs("a", "k"), joined},
		{hubs("b c", "k l"), hubs("a c", "k k"), hubs("b c", "k l")},
		{hubs("wrong", "l"), hubs("a", "l"), hubs("a", "l")},
		{hubs("b", "wrong"), hubs("b", "k"), hubs("b", "k")},
	} {
		got := ProvenHubs{}.For(joined, "1").After(c.listed, c.worked)
		stored, err := DecodeProvenHubs(got.Encode())
		if other := hubs("z", "k"); err != nil || !stored.For(joined, "1").Equal(c.want) ||
			!stored.For(other, "1").Equal(other) || !stored.For(joined, "2").Equal(joined) {
			t.Errorf("%v listed and %v worked: %v, error %v; want %v", c.listed, c.worked, stored, err, c.want)
		}
	}
}

// These files were written by release 0.6.0.
func TestStoredFilesOfARosterOpen(t *testing.T) {
	p, err := DecodeProvenHubs([]byte(`{"format":1,"addresses":["b:1"],"keys":["l"],"joined":{"addresses":["a:1"],"keys":["k"]},"joinedAt":"t"}` + "\n"))
	if got := fmt.Sprint(p, err); got != "{{[b:1] [l]} {[a:1] [k]} t} <nil>" {
		t.Errorf("the proven hubs are %s", got)
	}
	const content = `# qdrouter shared configuration, format 2 serial 1799444562 digest 4012038c8d061d14bdd359d1c84fc2e8 name "network.conf"
[{"site":"shop2","names":["prices::shop2"],"base":1799444000}]
hubs { addresses: hub1=h:1 }
`
	text, err := DecodeCopy([]byte(content))
	if err != nil || text.Serial != 1799444562 || !text.RetiredNames(1799444000)["prices::shop2"] || len(text.RetiredNames(1799444001)) > 0 || !text.Roster().IsHub("hub1") || string(EncodeCopy(text)) != content {
		t.Errorf("the copy has %+v, and the error %v", text, err)
	}
}
