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

// extraListener returns the values of a network whose extraConfig has a listener with the routers' TLS profile.
func extraListener(role string) string {
	return fmt.Sprintf("replicas: 2\nextraConfig: %q\n", "listener {\n port: 9000\n role: "+role+"\n sslProfile: network-tls\n}")
}

func TestChartRefusesIneffectiveAccessValues(t *testing.T) {
	t.Parallel()
	for values, want := range map[string]string{
		extraVhost("$default", "# listener { port: 1 }"):                  "would restrict no client",
		extraVhost("$default", "listener { policyVhost: clients }"):       "would restrict no client",
		extraVhost("operators", ""):                                       "choose another hostname",
		extraVhost("clients", "") + "groups: {$default: {sources: a}}":    "keep one of them",
		"extraConfig: 'vhost { hostname: clients }'":                      "need a managementScope",
		"extraConfig: 'policy { enableVhostPolicy: no }'":                 "cannot turn enableVhostPolicy off",
		"saslMechanisms: PLAIN":                                           "needs users.secretName",
		"tls: {plaintext: false}":                                         "needs tls.secretName",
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
	const behindProxy = "{users: {secretName: u}, saslMechanisms: PLAIN, console: {enabled: true, expose: true}, groups: {a: {users: a}}}"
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
		{"{}", "listener monitor", "metrics", "true"},
		{"{}", "vhost operators", "groups", "managementScope:network"},
		{"{replicas: 2}", "listener routers", "managers", "<nil>"}, // release 0.5.0 refuses the attribute
		{"{replicas: 3, queues: {persistent: true}, tls: {secretName: t}}", "listener routers", "managers", "<nil>"},
		{extraListener("inter-router"), "listener routers", "managers", "<nil>"},
		{extraListener("edge"), "listener routers", "managers", "*"},
		{`{replicas: 2, extraConfig: "sslProfile {\n name: a\n caCertFile: /etc/qdrouter/network/ca.crt\n}"}`, "listener routers", "managers", "*"},
		{extraListener("edge") + "network: {managers: CN=hub}", "listener routers", "managers", "CN=hub"},
		{"users: {secretName: u}", "vhost clients", "groups", "allowUserIdProxy:false"},
		{behindProxy, "listener clients", "saslMechanisms", "PLAIN"},
		{behindProxy, "listener console", "saslMechanisms", "PLAIN"},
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

// peersByPort returns the peers that a NetworkPolicy admits to each port.
func peersByPort(policy manifest) string {
	peers := map[int][]any{}
	for _, rule := range policy.Spec.Ingress {
		for _, p := range rule.Ports {
			if p.Port != 55671 && p.Port != 5770 {
				peers[p.Port] = rule.From
			}
		}
	}
	return fmt.Sprint(peers)
}

func TestOnlyTheNamespaceReachesAPortWithoutALogin(t *testing.T) {
	t.Parallel()
	const namespace, all = "[map[podSelector:map[]]]", "[]"
	ports := func(clients ...string) string { return "map[" + strings.Join(clients, " ") + " 8080:[]]" }
	for values, want := range map[string]string{
		"{}":                                    ports("5672:" + namespace),
		"tls: {secretName: t}":                  ports("5671:" + namespace),
		"tls: {secretName: t, plaintext: true}": ports("5671:"+namespace, "5672:"+namespace),
		"config: 'listener { port: 5672 }'":     ports("5672:" + namespace),
		"config: 'router { usersFile: u }'":     ports("5672:" + all),
		"users: {secretName: u}":                ports("5672:" + all),
		chartIssuer:                             ports("5672:" + all),
		"service: {type: LoadBalancer}":         ports("5672:" + all),
		"networkPolicy: {clients: [{namespaceSelector: {}}]}": ports("5672:[map[namespaceSelector:map[]]]"),
	} {
		objects, err := renderChart(t, values)
		if got := peersByPort(objects["NetworkPolicy/router"]); err != nil || got != want {
			t.Errorf("%s: %s, %v; want %s", values, got, err, want)
		}
	}
	objects, err := parseManifests(rig.ReadFile(t, "packaging/kubernetes.yaml"))
	if got := peersByPort(objects["NetworkPolicy/qdrouter"]); err != nil || got != ports("5672:"+namespace) {
		t.Errorf("kubernetes.yaml: %s, %v; want only the namespace at port 5672", got, err)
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
