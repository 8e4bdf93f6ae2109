package config

import (
	"fmt"
	"strings"
	"testing"
)

func TestTenantsThatShareASpaceAreReported(t *testing.T) {
	const (
		policy   = "policy {\n enableVhostPolicy: yes\n}\n"
		patterns = "policy {\n enableVhostPolicy: yes\n enableVhostNamePatterns: yes\n}\n"
		byHost   = "listener {\n multiTenant: yes\n}\n"
	)
	vhost := func(name string) string { return fmt.Sprintf("vhost {\n hostname: %s\n aliases: www.%[1]s\n}\n", name) }
	port := 0
	tenant := func(name string) string {
		port++
		return fmt.Sprintf("listener {\n port: %d\n multiTenant: yes\n policyVhost: %s\n}\n", port, name)
	}
	two := tenant("acme") + tenant("acme2")
	for _, tt := range []struct{ name, file, want string }{
		{"own listeners", two, ""},
		{"own vhosts", policy + vhost("acme") + vhost("acme2") + two, ""},
		{"an unused default", policy + vhost("acme") + vhost("acme2") + vhost("$default") + two, "no listener can select the vhost '$default'"},
		{"an alias", policy + vhost("acme") + tenant("acme") + tenant("www.acme"), ""},
		{"vhosts by host name", policy + vhost("acme") + vhost("beta") + byHost, ""},
		{"own dead letters", two + "queue {\n name: acme/q\n deadLetterAddress: acme/dead\n}\n", ""},
		{"the operator's dead letters", two + "queue {\n name: acme/q\n deadLetterAddress: dead\n}\n", ""},

		{"no vhost section", policy + vhost("acme") + vhost("$default") + tenant("acme") + tenant("acne"), "share that vhost's address space with every other tenant without a vhost section; did you mean 'acme'?"},
		{"multiTenant forgotten", tenant("beta") + "listener {\n policyVhost: acme\n}\nqueue {\n name: acme/q\n}\n", "clients of 'acme' are not confined"},
		{"a pattern", patterns + vhost("*.example") + tenant("a.example"), "shares the address space *.example/"},
		{"host names without policy", byHost, "any client can enter any tenant's address space"},
		{"unknown host names", policy + vhost("$default") + byHost, "share the address space $default/"},
		{"host names of a pattern", patterns + vhost("*.example") + byHost, "match the vhost '*.example' share one address space"},
		{"nested by slash", tenant("acme") + tenant("acme/eu"), "tenant 'acme/eu' overlaps that of tenant 'acme'"},
		{"a slash", tenant("org/x"), "tenant 'org/x' has a slash"},
		{"nested by dot", policy + vhost("example.com") + vhost("example.com.au") + byHost, "tenant 'example.com.au' overlaps that of tenant 'example.com'"},
		{"the same words", tenant("a.b") + tenant("a/b"), "overlaps"},
		{"dead letters", two + "queue {\n name: acme/q\n deadLetterAddress: acme2/dead\n}\n", "messages of tenant 'acme' go to a queue of tenant 'acme2'"},
		{"forwarding", two + "topic {\n name: acme/t\n}\nsubscription {\n name: acme/t::s\n forwardTo: acme2/q\n}\n", "messages of tenant 'acme' go to a queue of tenant 'acme2'"},
		{"expired messages of a template", two + "queueTemplate {\n prefix: acme2\n expiryAddress: acme/old\n}\n", "messages of tenant 'acme2' go to a queue of tenant 'acme'"},
	} {
		c, err := Parse("c.conf", FormatConf, []byte(tt.file))
		if err != nil {
			t.Fatalf("%s: %v", tt.name, err)
		}
		got := c.Unadmitted()
		if (tt.want == "" && len(got) > 0) || (tt.want != "" && (len(got) != 1 || !strings.Contains(got[0].Error(), tt.want))) {
			t.Errorf("%s: got %q, want %q", tt.name, got, tt.want)
		}
	}
}

// A mistake in the setting that restricts management must not leave the group with full rights.
func TestMisspeltManagementScopeIsRefused(t *testing.T) {
	for setting, want := range map[string]string{
		`"managementScope": "None"`: "one of none, tenant, router, network",
		`"managmentScope": "none"`:  "did you mean 'managementScope'?",
	} {
		_, err := Parse("c.conf", FormatConf, []byte("vhost {\n hostname: v\n groups: {\n\"g\": {"+setting+"}\n}\n}\n"))
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: got %v, want %q", setting, err, want)
		}
	}
}
