package rig

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"qdrouter/tests/freeport"
)

// A Broker is a broker in its own process: a router with an embedded broker and a listener with role broker. Its queues survive
// [Broker.Kill] and [Broker.Start].
type Broker struct {
	router *Router // the current or most recent process
	conf   string  // path of the configuration file
	port   int     // the listener's port, unchanged by restarts
}

// StartBroker starts a broker with the named durable queues. It admits anonymous clients, and the user demo with the password demo.
// It stops when the test ends.
func StartBroker(t testing.TB, queues ...string) *Broker {
	t.Helper()
	dir := t.TempDir()
	b := &Broker{conf: filepath.Join(dir, "broker.conf"), port: freeport.Get(t)}
	users := filepath.Join(dir, "users")
	conf := Config{Router: "    usersFile: " + users, Extra: fmt.Sprintf(`listener {
    name: queues
    role: broker
    host: 127.0.0.1
    port: %d
    authenticatePeer: no
}
broker {
    name: broker
    dataDir: %s
}
`, b.port, filepath.Join(dir, "queues"))}
	for _, name := range queues {
		conf.Extra += "queue {\n    name: " + name + "\n    waypoint: no\n}\n"
	}
	for path, text := range map[string]string{users: "demo:demo\n", b.conf: conf.text()} {
		if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	b.Start(t)
	return b
}

// Start restarts a killed broker on the same port, and waits until it listens.
func (b *Broker) Start(t testing.TB) {
	t.Helper()
	b.router = Run(t, exec.Command(ownProgram("qdrouterd"), "-c", b.conf))
	says := fmt.Sprint("Listening on 127.0.0.1:", b.port)
	if !b.router.log.wait(startLimit, b.router.done, func(line string) bool { return strings.HasSuffix(line, says) }) {
		t.Fatal("the broker does not listen")
	}
}

// Kill kills the process with SIGKILL.
func (b *Broker) Kill() { b.router.Kill() }

// Port returns the port for clients and routers.
func (b *Broker) Port() int { return b.port }

// Add creates a queue.
func (b *Broker) Add(t testing.TB, queue string) {
	t.Helper()
	b.router.Qdmanage(t, "", "create", "--type", "queue", "--name", queue, "waypoint=no")
}

// Remove deletes a queue with its messages.
func (b *Broker) Remove(t testing.TB, queue string) {
	t.Helper()
	b.router.Qdmanage(t, "", "delete", "--type", "queue", "--name", queue, "ifEmpty=no")
}

// Depth returns the number of messages in a queue.
func (b *Broker) Depth(t testing.TB, queue string) int {
	t.Helper()
	for _, row := range b.router.Query(t, "queue", "name", "msgDepth") {
		if row["name"] == queue {
			return int(Number(row["msgDepth"]))
		}
	}
	t.Fatalf("the broker has no queue %q", queue)
	return 0
}

// Links returns the number of links attached to queues.
func (b *Broker) Links(t testing.TB) (n int) {
	t.Helper()
	for _, row := range b.router.Query(t, "queue", "producerCount", "consumerCount") {
		n += int(Number(row["producerCount"]) + Number(row["consumerCount"]))
	}
	return n
}
