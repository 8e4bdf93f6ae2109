package docs

import (
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"qdrouter/internal/testkit/testsize"
	"qdrouter/tests/internal/rig"
)

// Every alert rule has a test that passes. The rules and the KEDA recipe use only metrics that exist.
func TestAlertRules(t *testing.T) {
	testsize.Long(t)
	rules, tests, reference := rig.ReadFile(t, "packaging/prometheus/alerts.yml"), rig.ReadFile(t, "packaging/prometheus/alerts_test.yml"), rig.ReadFile(t, "docs/reference/metrics.md")
	for _, metric := range regexp.MustCompile(`qdr_\w+`).FindAllString(rules+rig.ReadFile(t, "packaging/prometheus/keda.yaml"), -1) {
		if !strings.Contains(reference, "| `"+metric+"` |") {
			t.Errorf("there is no metric %s", metric)
		}
	}
	for _, m := range regexp.MustCompile(`alert: (\w+)`).FindAllStringSubmatch(rules, -1) {
		if !strings.Contains(tests, `alertname="`+m[1]+`"`) {
			t.Errorf("the alert %s has no test", m[1])
		}
	}
	if _, err := exec.LookPath("promtool"); err != nil && os.Getenv("QDROUTER_REQUIRE_CLIENTS") == "" {
		t.Skip(`promtool is not installed: run "make prometheus"`)
	}
	promtool := exec.CommandContext(t.Context(), "promtool", "test", "rules", "alerts_test.yml")
	promtool.Dir = filepath.Join(rig.Root(), "packaging/prometheus")
	if out, err := promtool.CombinedOutput(); err != nil {
		t.Errorf("promtool: %v\n%s", err, out)
	}
}
