package examples

import (
	"fmt"
	"os"
	"os/exec"
	"regexp"
	"strings"
	"testing"

	"qdrouter/config"
	"qdrouter/internal/base/release"
	"qdrouter/tests/internal/rig"
)

// packagedConfiguration returns the router configuration in a file of packaging/.
func packagedConfiguration(t *testing.T, path string) string {
	t.Helper()
	b, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	text := string(b)
	if strings.HasSuffix(path, ".yaml") {
		_, text, _ = strings.Cut(text, ": |\n")
		text, _, _ = strings.Cut(text, "\n---")
	}
	return text
}

// The configurations of the packages and the Kubernetes manifest are valid, and have the listeners that their other files depend on.
// tests/packages checks those that the Helm chart renders.
func TestPackagedConfigurations(t *testing.T) {
	for path, ports := range map[string][]string{
		"../../../packaging/qdrouterd.conf":  {"5672", "5673"},
		"../../../packaging/kubernetes.yaml": {"5672", "5673", "8080"},
	} {
		cfg, err := config.Parse(path, config.FormatConf, []byte(packagedConfiguration(t, path)))
		if err != nil || len(cfg.Warnings) > 0 {
			t.Errorf("%s: %v, warnings %v", path, err, cfg.Warnings)
			continue
		}
		var got []string
		for _, l := range cfg.Of("listener") {
			got = append(got, l.Str("port"))
		}
		if strings.Join(got, " ") != strings.Join(ports, " ") {
			t.Errorf("%s: listeners at ports %v, want %v", path, got, ports)
		}
	}
}

// The packaged service stores its queues in the directory that its unit may write.
func TestPackagedServiceStoresQueues(t *testing.T) {
	cfg, err := config.Load("../../../packaging/qdrouterd.conf")
	if brokers := cfg.Of("broker"); err != nil || len(brokers) != 1 || brokers[0].Str("dataDir") != "/var/lib/qdrouterd" {
		t.Errorf("brokers %v, error %v; want one with the dataDir /var/lib/qdrouterd", brokers, err)
	}
}

// The Makefile, the chart and the changelog have the version of the source.
func TestOneVersion(t *testing.T) {
	if !regexp.MustCompile(`^\d+\.\d+\.\d+$`).MatchString(release.Version) {
		t.Errorf("%q is not a semantic version", release.Version)
	}
	for file, line := range map[string]string{"packaging/helm/Chart.yaml": "version: %s\nappVersion: %[1]s", "CHANGELOG.md": "## %s"} {
		if want := fmt.Sprintf(line, release.Version); !strings.Contains(rig.ReadFile(t, file), "\n"+want+"\n") {
			t.Errorf("%s lacks %q", file, want)
		}
	}
	out, err := exec.Command("make", "-C", rig.Root(), "--dry-run", "--assume-old=dist", "image").CombinedOutput()
	if want := "--tag qdrouter:" + release.Version + " "; err != nil || !strings.Contains(string(out), want) {
		t.Errorf("make image: %v, want %q in\n%s", err, want, out)
	}
}
