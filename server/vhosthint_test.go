package server

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"qdrouter/config"
	"qdrouter/management/client"
)

func TestMisspeltGroupSettingGetsAHint(t *testing.T) {
	const (
		groups = `{"g": {"users": "u", "remoteHosts": "*", "allowManagmentChanges": false}}`
		vhost  = `[["vhost", {"hostname": "v", "groups": ` + groups + `}]]`
		hint   = "option 'allowManagmentChanges' is ignored. (did you mean 'allowManagementChanges'?)"
	)
	dir := t.TempDir()
	must(0, os.WriteFile(filepath.Join(dir, "v.json"), []byte(vhost), 0o600))(t)
	for name, text := range map[string]string{
		"router.conf": section("vhost", "hostname: v", "groups: {\n"+groups[1:]),
		"router.yaml": "vhost:\n  - hostname: v\n    groups: " + groups + "\n",
		"router.json": vhost,
		"dir.conf":    section("policy", "policyDir: "+dir),
	} {
		path := filepath.Join(t.TempDir(), name)
		must(0, os.WriteFile(path, []byte(text), 0o600))(t)
		if warnings := fmt.Sprint(must(config.Load(path))(t).Warnings); !strings.Contains(warnings, hint) {
			t.Errorf("%s has the warnings %s", name, warnings)
		}
	}

	r := start(t, listenerL+section("policy", "enableVhostPolicy: no"))
	attrs := client.Map{{Key: "hostname", Value: "v"}, {Key: "groups", Value: must(client.ParseJSON([]byte(groups)))(t)}}
	must(r.managementAgent().Create(t.Context(), config.LongName("vhost"), "v", attrs))(t)
	r.awaitLog(hint)
}
