//go:build interop

package interop

import (
	"bytes"
	"context"
	"fmt"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"
)

const joramTests = 196

// The whole JORAM JMS conformance suite passes against queues and a topic template on another router.
func TestJORAM(t *testing.T) {
	t.Parallel()
	var queues strings.Builder
	for test := range joramTests { // RouterAdmin.java gives each test its own queues.
		for _, name := range []string{"testJoramQueue", "testDestination", "anotherQueue"} {
			queues.WriteString(section("queue", fmt.Sprintf("name: queue.%d.%s", test, name)))
		}
	}
	_, access := startQueueNetwork(t, queues.String())

	results := runJORAM(t, access.URL(t))
	passed := 0
	for name, result := range results {
		if result == "ok" {
			passed++
		} else {
			t.Errorf("%s: %s", name, result)
		}
	}
	if passed != joramTests {
		t.Errorf("%d of %d tests passed, want %d", passed, len(results), joramTests)
	}
	t.Logf("%d of %d tests passed", passed, len(results))
}

// runJORAM runs the suite and returns the result of each test: "ok" or its exception.
func runJORAM(t *testing.T, url string) map[string]string {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), 5*time.Minute)
	defer cancel()
	target := filepath.Join("target", "joram")
	cmd := exec.CommandContext(ctx, "java", "-XX:+UseSerialGC", "-XX:TieredStopAtLevel=1", "-Dorg.slf4j.simpleLogger.defaultLogLevel=warn",
		"-cp", filepath.Join(target, "classes")+":"+filepath.Join(target, "lib", "*"), "joram.Runner", url)
	var stderr bytes.Buffer
	cmd.Stderr = &stderr
	t.Cleanup(func() {
		if t.Failed() {
			t.Logf("log of the JORAM suite:\n%s", &stderr)
		}
	})
	out, err := cmd.Output()
	if err != nil {
		t.Errorf("running the JORAM suite: %v", err)
	}
	results := map[string]string{}
	for line := range strings.Lines(string(out)) {
		name, result, _ := strings.Cut(strings.TrimSpace(line), " ")
		results[name] = result
	}
	return results
}
