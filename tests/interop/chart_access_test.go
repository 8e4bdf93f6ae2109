//go:build interop

package interop

import (
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"testing"

	"qdrouter/config"
	"qdrouter/tests/internal/rig"
)

const chartIssuer = "tokenIssuer: {issuer: 'https://login.example.com', audience: a}"

// extraVhost returns values whose extraConfig has a restrictive vhost, and more.
func extraVhost(name, more string) string {
	return fmt.Sprintf("extraConfig: %q\n", "vhost {\n hostname: "+name+" # comment\n groups: {\n"+
		`"apps": {"users": "app", "remoteHosts": "*", "sources": "orders", "managementScope": "none"}`+"\n }\n}\n"+more)
}

func TestChartRefusesIneffectiveAccessValues(t *testing.T) {
	t.Parallel()
	for values, want := range map[string]string{
		extraVhost("$default", "# listener { port: 1 }"):                  "would restrict no client",
		extraVhost("$default", "listener { policyVhost: clients }"):       "would restrict no client",
		extraVhost("operators", ""):                                       "choose another hostname",
		extraVhost("clients", "") + "groups: {$default: {sources: a}}":    "keep one of them",
		"extraConfig: 'vhost { hostname: clients }'":                      "need a managementScope",
		"extraConfig: 'policy { maxConnections: 5 }'":                     "needs enableVhostPolicy",
		"groups: {apps: {users: app}}":                                    "groups.apps needs users.secretName",
		"groups: {$default: {sorces: a}}":                                 "sorces",
		"tokenIssuer: {issuer: x}":                                        "audience",
		"tokenIssuer: {issuer: x, audience: []}":                          "audience",
		"config: x\n" + chartIssuer:                                       "cannot apply",
		"tls: {protocols: TLSv1.3}":                                       "needs tls.secretName",
		"console: {enabled: true, expose: true}":                          "console.expose needs",
		"{console: {enabled: true}, extraPorts: [{name: a, port: 5674}]}": "port 5674",
	} {
		if _, err := renderChart(t, values); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: got %v, want an error with %q", values, err, want)
		}
	}
}

func TestChartAccessValues(t *testing.T) {
	t.Parallel()
	const odd = "{a #\"b\\\n}\nlistener {"
	for _, tt := range []struct{ values, entity, attribute, want string }{
		{extraVhost("clients", "policy { enableVhostPolicy: yes }"), "vhost clients", "groups", "sources:orders"},
		{extraVhost("$default", "listener { port: 9000 }"), "vhost clients", "groups", "sources:*"},
		{"{groups: null, tokenIssuer: null, console: null}", "vhost clients", "groups", "sources:*"},
		{"groups: {$default: {targets: '*'}}", "vhost clients", "groups", "managementScope:none"},
		{"groups: {$default: {allowAnonymousSender: false}}", "vhost clients", "groups", "allowAnonymousSender:false"},
		{"groups: {$default: {maxMessageSize: 10000000}}", "vhost clients", "groups", "maxMessageSize:10000000"},
		{"groups: {$default: {sourcePattern: ['a.#']}}", "vhost clients", "groups", "a.#"},
		{chartIssuer, "listener clients", "authenticatePeer", "true"},
		{fmt.Sprintf("tokenIssuer: {issuer: 'https://a', audience: %q}", odd), "tokenIssuer tokens", "audience", odd},
		{fmt.Sprintf("tokenIssuer: {issuer: 'https://a', audience: a, requiredClaims: {b: %q}}", odd), "tokenIssuer tokens", "requiredClaims", odd},
		{"tokenIssuer: {issuer: 'https://a', audience: [b, 'c#']}", "tokenIssuer tokens", "audience", "b,c#"},
		{"tokenIssuer: {issuer: 'https://a', audience: b, issuerAliases: [c, d]}", "tokenIssuer tokens", "issuerAliases", "c d"},
		{"console: {enabled: true}", "listener console", "host", "127.0.0.1"},
		{"tls: {secretName: t}", "sslProfile clients-tls", "protocols", "TLSv1.2 TLSv1.3"},
		{"tls: {secretName: t, protocols: TLSv1.3}", "sslProfile clients-tls", "protocols", "TLSv1.3"},
	} {
		all, err := renderChart(t, tt.values)
		if err != nil {
			t.Fatalf("%s: %v", tt.values, err)
		}
		cfg, err := config.Parse("router-0.conf", config.FormatConf, []byte(all["ConfigMap/router"].Data["router-0.conf"]))
		kind, name, _ := strings.Cut(tt.entity, " ")
		got := ""
		for _, e := range cfg.Of(kind) {
			if e.Attrs["name"] == name || e.Attrs["hostname"] == name {
				got = fmt.Sprint(e.Attrs[tt.attribute])
			}
		}
		if err != nil || !strings.Contains(got, tt.want) {
			t.Errorf("%s: %s of %s is %q, want %q; error %v", tt.values, tt.attribute, tt.entity, got, tt.want, err)
		}
	}
}

func TestChartSchemaHasEverySetting(t *testing.T) {
	var schema struct {
		Definitions map[string]struct{ Properties map[string]any }
	}
	if err := json.Unmarshal([]byte(rig.ReadFile(t, "packaging/helm/values.schema.json")), &schema); err != nil {
		t.Fatal(err)
	}
	for _, kind := range []string{"vhostUserGroupSettings", "tokenIssuer"} {
		for _, a := range config.TypeByName(kind).Attributes {
			isSetting := (a.Create || kind != "tokenIssuer") && !slices.Contains([]string{"name", "identity", "type"}, a.Name)
			if isSetting && schema.Definitions[kind].Properties[a.Name] == nil {
				t.Errorf("values.schema.json lacks %s of %s", a.Name, kind)
			}
		}
	}
}
