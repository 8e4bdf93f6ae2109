package config

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

// A name of Dispatch 0.x is one error that names its replacement, in every kind of file (CFG B31).
func TestRemovedNamesAreErrors(t *testing.T) {
	for _, tt := range []struct{ section, attr, value, want string }{
		{"container", "containerName", "C", "'router' section"},
		{"fixedAddress", "prefix", "a", "'address' section"},
		{"fixed-address", "prefix", "a", "'address' section"},
		{"linkRoutePattern", "prefix", "a", "'linkRoute' section"},
		{"waypoint", "address", "a", "'autoLink'"},
		{"policyRuleset", "applicationName", "a", "'vhost' section"},
		{"router", "routerId", "A", "'id'"},
		{"router", "router-id", "A", "'id'"},
		{"router", "mobileAddrMaxAge", "60", "delete it"},
		{"listener", "requirePeerAuth", "yes", "'authenticatePeer'"},
		{"listener", "allowUnsecured", "no", "'requireEncryption: yes'"},
		{"listener", "allowNoSasl", "no", "'authenticatePeer'"},
		{"listener", "certDb", "f", "'caCertFile' in an 'sslProfile'"},
		{"connector", "certDb", "f", "'caCertFile' in an 'sslProfile'"},
		{"listener", "certFile", "f", "'certFile' in an 'sslProfile'"},
		{"listener", "keyFile", "f", "'privateKeyFile' in an 'sslProfile'"},
		{"connector", "password", "secret", "'password' in an 'sslProfile'"},
		{"connector", "passwordFile", "f", "'passwordFile' in an 'sslProfile'"},
		{"listener", "uidFormat", "n", "'uidFormat' in an 'sslProfile'"},
		{"listener", "displayNameFile", "f", "'uidNameMappingFile' in an 'sslProfile'"},
		{"listener", "role", "on-demand", "'route-container'"},
		{"connector", "role", "on-demand", "'route-container'"},
		{"policy", "maximumConnections", "5", "'maxConnections'"},
		{"policy", "policyFolder", "p", "'policyDir'"},
		{"policy", "enableAccessRules", "yes", "'enableVhostPolicy'"},
		{"policy", "defaultApplication", "a", "'defaultVhost'"},
		{"policy", "defaultApplicationEnabled", "no", "'defaultVhost'"},
		{"log", "module", "CONFIG", "'DEFAULT'"},
		{"log", "module", "DISPATCH", "'DEFAULT'"},
	} {
		conf := fmt.Sprintf("%s {\n %s: %s\n}\n", tt.section, tt.attr, tt.value)
		json := fmt.Sprintf("[[%q, {%q: %q}]]", tt.section, tt.attr, tt.value)
		yaml := fmt.Sprintf("%s:\n  %s: %s\n", tt.section, tt.attr, tt.value)
		errs := map[string]error{}
		for name, text := range map[string]string{"c.conf": conf, "c.json": json, "c.yaml": yaml} {
			_, errs[name] = Parse(name, FormatOf(name), []byte(text))
		}

		dir := t.TempDir()
		for name, text := range map[string]string{"policy.json": json, "c.conf": "policy {\n policyDir: " + dir + "\n}\n"} {
			if err := os.WriteFile(filepath.Join(dir, name), []byte(text), 0o600); err != nil {
				t.Fatal(err)
			}
		}
		_, errs["a policy file"] = Load(filepath.Join(dir, "c.conf"))

		if removedSections[tt.section] != "" {
			shared, err := ParseShared("network.conf", []byte(serialOne+conf))
			if err != nil {
				t.Fatal(err)
			}
			_, errs["a shared file"] = shared.Check()
		}
		for file, err := range errs {
			text := fmt.Sprint(err)
			if len(problems(err)) != 1 || !strings.Contains(text, "Dispatch 0.x") || !strings.Contains(text, tt.want) || strings.Contains(text, "secret") {
				t.Errorf("%s of %s in %s: got %v, want one error with %q", tt.attr, tt.section, file, err, tt.want)
			}
		}
	}
}

// Scripts match the first error in 1.19's wording (CFG A19).
func TestRemovedNamesKeepTheWordingOf119(t *testing.T) {
	fileTest{name: "section and attribute", file: "container {\n}\nlistener {\n requirePeerAuth: yes\n}",
		problems: []string{"1 container: No such entity type '~container'", "4 listener.requirePeerAuth: ~listener: Unknown attribute 'requirePeerAuth' for '~listener'"},
	}.run(t, FormatConf)
}
