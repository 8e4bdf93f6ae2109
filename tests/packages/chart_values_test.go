//go:build packages

package packages

import (
	"fmt"
	"strings"
	"testing"

	"gopkg.in/yaml.v3"

	"qdrouter/config"
)

func valuesOf(t *testing.T, text string) (values map[string]any) {
	if err := yaml.Unmarshal([]byte(text), &values); err != nil {
		t.Fatal(err)
	}
	return values
}

// A listener with a host accepts only one address family, and the kubelet probes a pod at its primary address, which may be IPv6.
func TestChartListensOnBothFamilies(t *testing.T) {
	text := valueAt(renderChart(t, "r", valuesOf(t, "{replicas: 2, tls: {secretName: t, plaintext: true}}"))["ConfigMap"][0], "data", "r-0.conf")
	cfg, err := config.Parse("r-0.conf", config.FormatConf, fmt.Append(nil, text))
	if err != nil || len(cfg.Of("listener")) != 5 {
		t.Fatalf("%v in\n%s", err, text)
	}
	for _, l := range cfg.Of("listener") {
		if (l.Str("host") == "") == (l.Str("name") == "management") {
			t.Errorf("listener %s has the host %q", l.Str("name"), l.Str("host"))
		}
	}
}

func TestChartPodSettings(t *testing.T) {
	const selector = "map[app.kubernetes.io/instance:r app.kubernetes.io/name:qdrouter"
	for _, tt := range []struct{ values, path, want string }{
		{"{}", "spec securityContext fsGroup", "65532"},
		{"openshift: true", "spec securityContext fsGroup", "<nil>"},
		{"podSecurityContext: {fsGroup: 1000700000}", "spec securityContext fsGroup", "1000700000"},
		{"podSecurityContext: {fsGroup: 7}", "spec securityContext runAsNonRoot", "true"},
		{"priorityClassName: high", "spec priorityClassName", "high"},
		{"podLabels: {team: x}", "metadata labels", selector + " team:x]"},
		{"topologySpreadConstraints: [{maxSkew: 1}]", "spec topologySpreadConstraints", "[map[labelSelector:map[matchLabels:" + selector + "]] maxSkew:1]]"},
		{"{}", "spec serviceAccountName", "<nil>"},
		{"serviceAccount: {create: true}", "spec serviceAccountName", "r"},
		{"serviceAccount: {name: mine}", "spec serviceAccountName", "mine"},
		{"{serviceAccount: null, podLabels: null, podSecurityContext: null, fullnameOverride: null}", "metadata labels", selector + "]"}, // as with --reuse-values
	} {
		pod := valueAt(renderChart(t, "r", valuesOf(t, tt.values))["StatefulSet"][0], "spec", "template")
		if got := fmt.Sprint(valueAt(pod, strings.Fields(tt.path)...)); got != tt.want {
			t.Errorf("%s: %s is %s, want %s", tt.values, tt.path, got, tt.want)
		}
	}
}

// A subchart keeps the release's name, unless fullnameOverride replaces it everywhere.
func TestChartAsASubchart(t *testing.T) {
	parent := t.TempDir()
	writeFile(t, parent+"/Chart.yaml", []byte("{apiVersion: v2, name: shop, version: 1.0.0}"))
	localMachine(t).run("mkdir " + parent + "/charts; cp -r packaging/helm " + parent + "/charts/qdrouter")
	for override, want := range map[string]string{"": "my-shop", "{{ .Release.Name }}-router": "my-shop-router"} {
		values := valuesOf(t, fmt.Sprintf("{global: {a: b}, qdrouter: {replicas: 3, queues: {persistent: true}, serviceAccount: {create: true}, fullnameOverride: %q}}", override))
		all := renderChartAt(t, parent, "my-shop", values)
		if name := valueAt(all["StatefulSet"][0], "metadata", "name"); name != want || len(all["ServiceAccount"]) != 1 {
			t.Errorf("%q: the StatefulSet is %s, want %s; service accounts: %v", override, name, want, all["ServiceAccount"])
		}
		if text := fmt.Sprint(all); strings.Count(text, "my-shop") != strings.Count(text, want) {
			t.Errorf("%q: not every name is %s:\n%s", override, want, text)
		}
	}
}
