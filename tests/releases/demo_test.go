//go:build releases

package releases

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"qdrouter/tests/internal/rig"
)

// Each demo checks its own steps, and fails if one does.
func TestDemos(t *testing.T) {
	forEachRelease(t, func(t *testing.T, r release) {
		examples := filepath.Join(r.dir, "examples")
		demos, _ := filepath.Glob(filepath.Join(examples, "*", "demo.sh"))
		withQueues, _ := filepath.Glob(filepath.Join(examples, "*", "queue", "demo.sh"))
		if len(demos) == 0 || len(withQueues) == 0 {
			t.Fatalf("found only the demos %q and %q", demos, withQueues)
		}
		for _, demo := range append(demos, withQueues...) {
			dir := filepath.Dir(demo)
			t.Run(strings.ReplaceAll(strings.TrimPrefix(dir, examples+"/"), "/", "-"), func(t *testing.T) {
				if slices.Contains(withQueues, filepath.Join(dir, "queue", "demo.sh")) && rig.Scale(0, 1) == 0 {
					t.Skip("only QDROUTER_FULL=1 repeats this demo with RabbitMQ, which is slow to start")
				}
				t.Parallel()
				script, err := os.ReadFile(demo)
				if err != nil {
					t.Fatal(err)
				}
				if strings.Contains(string(script), "rabbitmq") {
					rig.NeedRabbit(t)
				}
				cmd := r.command(t, demo, rig.CopyExampleFrom(t, dir, nil))
				cmd.Env = append(cmd.Env, "BROKER=rabbitmq") // or it would only start the demo in queue/
				output(t, cmd)
			})
		}
	})
}
