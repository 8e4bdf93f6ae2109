package config

import (
	"fmt"
	"strings"
	"testing"
)

// SEC 8.2, 8.4: mistakes in the settings for tokens get an error or a warning.
func TestTokenSettings(t *testing.T) {
	issuer := func(more string) string { return `["tokenIssuer", {"name": "corp", "audience": "a", ` + more + `}]` }
	vhost := func(name, group string) string {
		return `, ["vhost", {"hostname": "` + name + `", "groups": {"apps": {"remoteHosts": "*"` + group + `}}}]`
	}
	listener := func(more string) string {
		return `, ["listener", {"host": "::1", "authenticatePeer": true, "tokenIssuer": "corp"` + more + `}]`
	}
	const interior = `, ["router", {"mode": "interior"}]`
	plain, grouped := issuer(`"issuer": "https://a"`), issuer(`"issuer": "https://a", "groupsClaim": "g"`)
	requiring := func(claims string) string { return issuer(`"issuer": "https://a", "requiredClaims": ` + claims) }
	public := plain + `, ["sslProfile", {"name": "s"}], ["listener", {"authenticatePeer": true, "tokenIssuer": "corp", "sslProfile": "s"`
	fixed := grouped + `, ["policy", {"enableVhostPolicy": true}]`
	valid := grouped + listener("")
	policy := valid + `, ["policy", {"enableVhostPolicy": true}]`
	for _, c := range [][2]string{
		{issuer(`"issuer": "http://[::1]:8080/realm"`), ""},
		{issuer(`"issuer": "urn:corp", "jwksFile": "keys"`), ""},
		{policy + vhost("a", ""), "it has no users or tokenGroups"},
		{policy + vhost("a", `, "tokenGroups": "corp:a"`), ""},
		{issuer(`"issuer": "http://127.0.0.1.example.com"`), "must be an https URL"},
		{issuer(`"issuer": "a", "jwksUrl": "https://u:secret@a"`), "u:*******@a"},
		{issuer(`"issuer": "a", "jwksUrl": "https://a", "jwksFile": "keys"`), "if jwksFile is set"},
		{issuer(`"issuer": "", "jwksFile": "keys"`), "it is empty"},
		{issuer(`"issuer": "https://a", "sslProfile": "x"`), "Cannot find sslProfile"},
		{`["listener", {"tokenIssuer": "corp"}]`, "Cannot find tokenIssuer"},
		{`["connector", {"saslTokenFile": "t", "saslPassword": "pass:x"}]`, "cannot be combined"},
		{`["connector", {"saslTokenFile": "eyJhbGciOiJub25lIn0.eyJhIjoxfQ.AA"}]`, "not the token"},
		{policy + vhost("a", `, "tokenGroups": "ops"`), "a colon"},
		{policy + vhost("a", `, "maxMessagesPerSecond": 0.5`), "maxMessagesPerSecond"},
		{policy + vhost("a", `, "tokenGroups": "crop:ops"`), "no tokenIssuer 'crop'"},
		{policy + vhost("a", `, "tokenGroup": "corp:ops"`), "is unknown"},
		{requiring(`{"sub": ["a", 1], "ok": true}`) + interior + listener(`, "role": "inter-router"`), ""},
		{requiring(`{}`) + interior + listener(`, "role": "inter-router"`), "set requiredClaims"},
		{plain + interior + listener(`, "role": "edge"`), "set requiredClaims"},
		{requiring(`{"sub": []}`), "the claim 'sub' needs"},
		{requiring(`{"sub": null}`), "the claim 'sub' needs"},
		{requiring(`{"a": {"b": "c"}}`), "nested claim with dots"},
		{requiring(`"sub"`), "must be a map"},
		{issuer(`"issuer": "https://a", "maxLifetimeSeconds": -1`), "maxLifetimeSeconds"},
		{issuer(`"issuer": "https://a", "tokenType": "refresh"`), "at+jwt"},
		{`["tokenIssuer", {"name": "corp", "issuer": "https://a", "audience": ["a", "b"], "issuerAliases": ["c"]}]`, ""},
		{public + `, "requireSsl": true}]`, ""},
		{`["connector", {"saslTokenFile": "t"}]`, ""},
		{plain + `, ["listener", {"host": "localhost", "tokenIssuer": "corp"}]`, ""},
		{plain + `, ["listener", {"authenticatePeer": false, "tokenIssuer": "corp"}]`, "without a token"},
		{fixed + vhost("a", `, "tokenGroups": "corp:a"`) + listener(`, "policyVhost": "a", "multiTenant": true`), ""},
		{valid, "every token may use all addresses"},
		{valid + `, ["router", {"mode": "interior"}], ["listener", {"port": "1", "role": "inter-router", "tokenIssuer": "corp"}]`, "join as a router"},
	} {
		cfg, err := Parse("test.json", FormatJSON, []byte("["+c[0]+"]"))
		got := fmt.Sprint(err)
		if err == nil {
			got = strings.Trim(fmt.Sprint(cfg.Unadmitted()), "[]")
		}
		if (got == "") != (c[1] == "") || !strings.Contains(got, c[1]) {
			t.Errorf("%s: got %q, want %q", c[0], got, c[1])
		}
	}
}
