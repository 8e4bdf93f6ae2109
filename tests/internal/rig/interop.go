package rig

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"

	"qdrouter/tests/freeport"
)

// javaCommand returns the command line for one of the Java programs in tests/interop, which "make interop" compiles. The JVM
// options favour a short startup time.
func javaCommand(t testing.TB, class string, args ...string) []string {
	t.Helper()
	target := filepath.Join(Root(), "tests", "interop", "target")
	if _, err := os.Stat(filepath.Join(target, "classes")); errors.Is(err, os.ErrNotExist) {
		t.Fatal(`the Java programs are not compiled; "make interop" does it`)
	}
	return append([]string{"java", "-XX:+UseSerialGC", "-XX:TieredStopAtLevel=1", "-Xshare:auto",
		"-Dorg.slf4j.simpleLogger.defaultLogLevel=warn",
		"-cp", filepath.Join(target, "classes") + ":" + filepath.Join(target, "lib", "*"), "interop." + class}, args...)
}

// A JavaBroker is an ActiveMQ or Artemis process. Its queues survive a kill and a restart.
type JavaBroker struct {
	*Process
	args []string
	port int // unchanged by restarts
}

// StartJavaBroker starts ActiveMQ ("activemq") or Artemis ("artemis"), which creates queues on first attach. It stops when the test
// ends.
func StartJavaBroker(t testing.TB, kind string) *JavaBroker {
	t.Helper()
	b := &JavaBroker{newProcess(t, kind), javaCommand(t, "Broker", kind, t.TempDir()), freeport.Get(t)}
	b.Start(t)
	return b
}

// Start restarts a killed broker and waits until it listens.
func (b *JavaBroker) Start(t testing.TB) {
	t.Helper()
	b.mu.Lock()
	defer b.mu.Unlock()
	b.start(t, append(b.args[:len(b.args):len(b.args)], "-listen", fmt.Sprint("127.0.0.1:", b.port))...)
	if line, err := b.readLine(); !strings.HasPrefix(line, "listening on ") {
		t.Fatalf("%s says %q, %v", b.name, line, err)
	}
}

// Port returns the port of the broker.
func (b *JavaBroker) Port() int { return b.port }

// Depth returns the number of messages in a queue.
func (b *JavaBroker) Depth(t testing.TB, queue string) int {
	t.Helper()
	n, err := strconv.Atoi(b.Must(t, "depth", queue))
	if err != nil {
		t.Fatal(err)
	}
	return n
}

// StartJMS starts the Qpid JMS client, whose commands are listed in Client.java. It stops when the test ends.
func StartJMS(t testing.TB) *Process {
	t.Helper()
	p := newProcess(t, "Qpid JMS")
	p.start(t, javaCommand(t, "Client")...)
	return p
}

// StartProton starts the Proton Python client. It stops when the test ends.
func StartProton(t testing.TB) *Process {
	t.Helper()
	NeedProton(t)
	p := newProcess(t, "Proton Python")
	p.start(t, "/usr/bin/python3", "-B", filepath.Join(Root(), "tests", "interop", "client.py"))
	return p
}

// StartNode starts tests/clients/node/PROGRAM, which uses rhea and is driven by commands. It stops when the test ends.
func StartNode(t testing.TB, program string) *Process {
	t.Helper()
	needRhea(t)
	p := newProcess(t, "rhea")
	p.start(t, "node", filepath.Join(nodeClients(), program))
	return p
}
