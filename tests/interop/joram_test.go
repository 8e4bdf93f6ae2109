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

const joramTests, joramMinimum = 196, 191

// joramKnownFailures lists the tests that may fail, with the reason.
var joramKnownFailures = map[string]string{
	"TemporaryQueueTest.testTemporaryQueue":        "needs a temporary queue: on a dynamic address, send blocks until the receiver settles",
	"TemporaryTopicTest.testTemporaryTopic":        "needs a temporary topic: on a dynamic address, publish blocks until the subscriber settles",
	"TopicSessionTest.testDurableSubscriber":       "needs durable subscriptions, which a multicast address does not have",
	"TopicSessionTest.testUnsubscribe":             "needs durable subscriptions, which a multicast address does not have",
	"TopicSessionTest.testRollbackReceivedMessage": "needs a topic subscription that redelivers a message after a rollback",
}

// The JORAM JMS conformance suite passes against plain queues on another router, with multicast addresses as its topics.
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
		reason, known := joramKnownFailures[name]
		switch {
		case result == "ok":
			passed++
		case known:
			t.Logf("%s %s: %s", name, reason, result)
		default:
			t.Errorf("%s: %s", name, result)
		}
	}
	if len(results) != joramTests || passed < joramMinimum {
		t.Errorf("%d of %d tests passed, want at least %d of %d", passed, len(results), joramMinimum, joramTests)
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
