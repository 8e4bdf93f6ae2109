package config

import (
	"strings"
	"testing"
)

func firstOf(t *testing.T, typeName, file string) *Entity {
	t.Helper()
	cfg, err := Parse("c.conf", FormatConf, []byte(file+"\n"))
	if err != nil {
		t.Fatalf("%s: %v", file, err)
	}
	return cfg.first(typeName)
}

// SEC 4.8
func TestImpliedLoginAndTLS(t *testing.T) {
	const others = "tokenIssuer { name: i; issuer: https://i; audience: a }\nauthServicePlugin { name: s }\n"
	for _, tt := range []struct {
		attributes            string
		passwords, login, tls bool
	}{
		{"port: 1", false, false, false},
		{"port: 1", true, true, false},
		{"authenticatePeer: no", true, false, false},
		{"authenticatePeer: yes; saslMechanisms: ANONYMOUS", false, true, false},
		{"saslMechanisms: anonymous PLAIN", true, false, false},
		{"saslMechanisms: SCRAM-SHA-256", false, true, false},
		{"tokenIssuer: i", false, true, false},
		{"saslPlugin: s", false, true, false},
		{"sslProfile: p", false, false, true},
		{"sslProfile: p; saslMechanisms: EXTERNAL", false, true, true},
		{"sslProfile: p; requireSsl: no", false, false, false},
		{"sslProfile: p; requireEncryption: no", false, false, false},
		{"sslProfile: p; requireEncryption: yes", false, false, true},
	} {
		e := firstOf(t, "listener", others+"listener { "+tt.attributes+" }")
		if login, tls := e.RequiresLogin(tt.passwords), e.Bool("requireSsl"); login != tt.login || tls != tt.tls {
			t.Errorf("%s with passwords %t: login %t and TLS %t, want %t and %t", tt.attributes, tt.passwords, login, tls, tt.login, tt.tls)
		}
		if e.IsGiven("requireSsl") != strings.Contains(tt.attributes, "requireSsl") {
			t.Errorf("%s: the derived requireSsl counts as given", tt.attributes)
		}
	}
}

// SEC 6.12
func TestImpliedPolicy(t *testing.T) {
	const vhost = "vhost { hostname: v }\n"
	for file, want := range map[string]bool{
		"router { id: A }":                         false,
		"policy { maxConnections: 5 }":             false,
		vhost:                                      true,
		vhost + "policy { maxConnections: 5 }":     true,
		vhost + "policy { enableVhostPolicy: no }": false,
		"policy { policyDir: empty }":              true,
		"policy { enableVhostPolicy: yes }":        true,
	} {
		e := firstOf(t, "policy", file)
		if e.Bool("enableVhostPolicy") != want || e.IsGiven("enableVhostPolicy") != strings.Contains(file, "enableVhostPolicy") {
			t.Errorf("%s: got %v with %v given, want %t", file, e.Attrs["enableVhostPolicy"], e.Given, want)
		}
	}
}

func TestStatedDefaultMayBeAnotherSetting(t *testing.T) {
	for attribute, want := range map[string]bool{"authenticatePeer: no": false, "metrics: yes": false, "requireSsl: no": true, "role: normal": true} {
		stated := firstOf(t, "listener", "listener { port: 1; "+attribute+" }")
		if got := stated.HasSameSettings(firstOf(t, "listener", "listener { port: 1 }")); got != want {
			t.Errorf("%s: same settings %t, want %t", attribute, got, want)
		}
	}
}
