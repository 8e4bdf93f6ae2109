//go:build interop

package interop

import (
	"context"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/Azure/go-amqp"

	"qdrouter/tests/internal/rig"
)

// firstExamples returns, by library, the command line of its program in docs/develop/clients.md.
// Each sends one message to the address orders of the router r.
func firstExamples(t *testing.T) map[string]func(t *testing.T, r *rig.Router) []string {
	page := rig.ReadFile(t, "docs/develop/clients.md")
	inFile := func(name, pattern string, command ...string) func(*testing.T, *rig.Router) []string {
		source := regexp.MustCompile(`(?s)` + pattern).FindStringSubmatch(page)[1]
		return func(t *testing.T, r *rig.Router) []string {
			_, port, _ := strings.Cut(r.Addr(t), ":")
			path := filepath.Join(t.TempDir(), name)
			if err := os.WriteFile(path, []byte(strings.ReplaceAll(source, "5672", port)), 0o644); err != nil {
				t.Fatal(err)
			}
			return append(command[:len(command):len(command)], path)
		}
	}
	goSender := filepath.Join(t.TempDir(), "sender")
	if out, err := exec.Command("go", "build", "-o", goSender, "../../examples/go/sender").CombinedOutput(); err != nil {
		t.Fatalf("%v\n%s", err, out)
	}
	return map[string]func(*testing.T, *rig.Router) []string{
		"jms":    inFile("Hello.java", "```java\n(.*?)```", "java", "-XX:TieredStopAtLevel=1", "-cp", filepath.Join("target", "lib", "*")),
		"proton": inFile("hello.py", `python3 - <<'END'\n(.*?)END\n`, "/usr/bin/python3"),
		"rhea":   inFile("hello.js", `node - <<'END'\n(.*?)END\n`, "env", "NODE_PATH="+filepath.Join(rig.Root(), "tests/clients/node/node_modules"), "node"),
		"go-amqp": func(t *testing.T, r *rig.Router) []string {
			return []string{goSender, "-url", r.URL(t), "-address", "orders"}
		},
	}
}

// The consumer takes the message, and restarts before it has accepted it. The message must then
// reach the restarted consumer or the example's own, or else the example must fail for its send.
func TestFirstExamplesLoseNothingWhileTheConsumerRestarts(t *testing.T) {
	t.Parallel()
	failedSend := regexp.MustCompile(`(?i)(was |qd:|Exception: )(released|modified)|Delivery failed`)
	for library, example := range firstExamples(t) {
		for kind, c := range map[string]struct {
			sections string
			consumer amqp.ReceiverOptions
			mayFail  bool
		}{
			"plain address": {mayFail: true},
			"queue":         {sections: section("queue", "name: orders")},
			"topic": {sections: section("topic", "name: orders"), consumer: amqp.ReceiverOptions{
				Name: "audit", SourceDurability: amqp.DurabilityUnsettledState, SourceExpiryPolicy: amqp.ExpiryPolicyNever}},
		} {
			t.Run(library+"/"+kind, func(t *testing.T) {
				r := rig.Start(t, rig.Config{Extra: c.sections})
				ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
				defer cancel()
				consume := func() (*amqp.Conn, *amqp.Receiver) {
					conn, err := amqp.Dial(ctx, r.URL(t), &amqp.ConnOptions{ContainerID: "consumer"})
					if err != nil {
						t.Fatal(err)
					}
					t.Cleanup(func() { conn.Close() })
					session, err := conn.NewSession(ctx, nil)
					if err != nil {
						t.Fatal(err)
					}
					receiver, err := session.NewReceiver(ctx, "orders", &c.consumer)
					if err != nil {
						t.Fatal(err)
					}
					return conn, receiver
				}
				conn, receiver := consume()

				args := example(t, r)
				decided, decide := context.WithCancel(ctx) // ends when the example has accounted for its message
				var output []byte
				var failure error
				var running sync.WaitGroup
				running.Go(func() {
					output, failure = exec.CommandContext(ctx, args[0], args[1:]...).CombinedOutput()
					isReported := c.mayFail && failure != nil && failedSend.Match(output)
					if isReported || (failure == nil && string(output) == "hello\n") {
						decide()
					}
				})
				_, _ = receiver.Receive(decided, nil)
				conn.Close()
				_, receiver = consume()
				_, _ = receiver.Receive(decided, nil)
				isLost := ctx.Err() != nil
				cancel()
				decide()
				running.Wait()
				if isLost {
					t.Errorf("the message has not arrived, and the example ends with %v:\n%s", failure, output)
				}
			})
		}
	}
}
