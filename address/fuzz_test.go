package address

import "testing"

// FuzzAddress parses arbitrary text as an address and as a pattern. Nothing panics, a key yields the text that it was built from,
// and parsing is idempotent.
func FuzzAddress(f *testing.F) {
	for _, s := range []string{"", "a", "/a.b/", "amqp://h:1/a/", "_topo/0/S/x", "_topo/all/all/x", "_edge/R/", "_local/x", "topic://news", "a/#", "#", "a.*.#", "./", "a#"} {
		f.Add(s)
	}
	f.Fuzz(func(t *testing.T, s string) {
		for _, home := range []Home{{ID: "R", Area: "0"}, {ID: "R", Area: "0", Edge: true}} {
			key, ok := home.Key(s, '0')
			if !ok {
				continue
			}
			if key.Text() == "" || key != NewKey(key.Class(), string(key[1:])) {
				t.Errorf("%q has the key %q", s, key)
			}
			if key.Class() == Mobile && key != MobileKey('0', Plain(s)) {
				t.Errorf("%q has the mobile key %q", s, key)
			}
			if mobile := CheckAutoLink(s, 0) == nil; mobile != (key.Class() == Mobile) {
				t.Errorf("%q, key %q, is for autolinks: %v", s, key, mobile)
			}
		}
		for _, isPrefix := range []bool{false, true} {
			prefix, pattern := "", s
			if isPrefix {
				prefix, pattern = s, ""
			}
			p, err := ParsePattern(prefix, pattern)
			if err != nil {
				continue
			}
			if again, err := ParsePattern("", string(p)); err != nil || again != p {
				t.Errorf("%q parsed again is %q, %v", p, again, err)
			}
			var all Patterns[bool]
			all.Add(p, true)
			if _, ok := all.Match(s); !ok {
				t.Errorf("%q does not cover %q", p, s)
			}
			for _, in := range []bool{false, true} {
				key := RouteKey(in, p)
				gotIn, back, ok := key.Route()
				if !ok || gotIn != in || !key.Synced() || all.Add(back, true) {
					t.Errorf("%q has the key %q, which is for %q", p, key, back)
				}
			}
		}
	})
}
