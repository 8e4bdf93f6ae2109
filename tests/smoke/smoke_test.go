// Package smoke checks the main path of the product from end to end: the real programs, a network, a durable queue and go-amqp.
package smoke

import (
	"fmt"
	"os"
	"strings"
	"testing"

	"qdrouter/tests/internal/rig"
	"qdrouter/tests/internal/testnet"
)

func TestMain(m *testing.M) { os.Exit(rig.Main(m)) }

const messages = 50

// startLine starts the edge router E and the interior routers A and B as processes. B gets the sections.
func startLine(t *testing.T, sections string) *testnet.Network {
	t.Helper()
	return testnet.New(t, "E>A B-A", testnet.Options{
		Processes:   true,
		RouterAttrs: "helloMaxAgeSeconds: 20", // a busy machine must not look like a lost neighbour
		PerRouter:   map[string]string{"B": sections},
	})
}

func TestMessagesCrossANetwork(t *testing.T) {
	t.Parallel()
	n := startLine(t, "")
	consumer := n.Consumer(t, "B", "greetings")
	n.WaitAddress("A", "greetings", 0, 1)
	producer := n.Producer(t, "E", "greetings")
	for i := range messages {
		body := fmt.Sprint(i)
		receipt := producer.Send(testnet.TextMessage(body))
		if got := consumer.Take().Value; got != body {
			t.Fatalf("received %v, want %s", got, body)
		}
		if outcome := producer.Outcome(receipt); outcome != "accepted" {
			t.Fatalf("message %d was %s, want accepted", i, outcome)
		}
	}
	if out, status := n.RunQdstat("B", "-a"); status != 0 || !strings.Contains(out, "greetings") {
		t.Errorf("qdstat -a ended with status %d, want 0 and the address greetings:\n%s", status, out)
	}
}

func TestDurableQueueSurvivesAKill(t *testing.T) {
	t.Parallel()
	n := startLine(t, testnet.ConfSection("broker", "dataDir: "+t.TempDir()))
	n.Nodes["B"].Proc.Qdmanage(t, "", "create", "--timeout", "60", "--type", "queue", "--name", "orders")
	rig.SendAccepted(t, n.URL("E"), "orders", messages)

	n.Stop("B")
	n.Start("B")

	consumer := n.Consumer(t, "E", "orders")
	for i := range messages {
		if got := consumer.Take().Value; got != fmt.Sprint(i) {
			t.Fatalf("received %v, want %d", got, i)
		}
	}
	testnet.WaitUntil(t, "an empty queue", func() bool {
		rows := n.Query("B", "queue", "msgDepth")
		return len(rows) == 1 && rig.Number(rows[0]["msgDepth"]) == 0
	})
}
