package tests

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"strings"
	"testing"
	"time"

	"github.com/Azure/go-amqp"

	"qdrouter/tests/internal/rig"
)

// idleConnection opens a connection for a guide to trace or close, and returns its identity.
func idleConnection(t *testing.T, url string) string {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), patience)
	defer cancel()
	conn, err := amqp.Dial(ctx, url, &amqp.ConnOptions{ContainerID: t.Name()})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { conn.Close() })
	rows, err := rig.Query(ctx, url, "$management", "connection", "identity", "container")
	if err != nil {
		t.Fatal(err)
	}
	for _, row := range rows {
		if row["container"] == t.Name() {
			return fmt.Sprint(row["identity"])
		}
	}
	t.Fatal("the router does not list the connection")
	return ""
}

// watchUntilInterrupted lets a script show two reports, then sends the SIGINT of
// a Ctrl-C. The tool must end as it does when interrupted: with an empty line and
// status 1 (MG 11.5).
func watchUntilInterrupted(t *testing.T, me *reader, script string) {
	t.Helper()
	cmd := exec.Command("bash", "-c", "exec "+strings.TrimSpace(me.reads(script)))
	cmd.Dir, cmd.Env = me.shell.Dir, me.shell.Env
	out, err := cmd.StdoutPipe()
	if err != nil {
		t.Fatal(err)
	}
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	limit := time.AfterFunc(time.Minute, func() { cmd.Process.Kill() })
	defer limit.Stop()
	var shown strings.Builder
	buffer := make([]byte, 4096)
	interrupted := false
	for {
		n, err := out.Read(buffer)
		shown.Write(buffer[:n])
		if !interrupted && strings.Count(shown.String(), "Router Links") == 2 {
			interrupted = true
			cmd.Process.Signal(os.Interrupt)
		}
		if err != nil {
			break
		}
	}
	err = cmd.Wait()
	var exit *exec.ExitError
	if !errors.As(err, &exit) || exit.ExitCode() != 1 || !strings.HasSuffix(shown.String(), "\n\n") || !strings.Contains(shown.String(), "deliv/s") {
		t.Errorf("%s: %v, want status 1, rates, and an empty line at the end of\n%s", script, err, shown.String())
	}
}

// Both tools report why a client was refused.
func TestToolsTellWhy(t *testing.T) {
	r := rig.Start(t, rig.Config{Router: "    defaultDistribution: unavailable", Extra: `
connector {
    name: broker
    host: 127.0.0.1
    port: 1
    role: route-container
}
`})
	refusedLink(t, r.URL(t), "nowhere")
	// The connector fails when it gets to it.
	rig.Eventually(t, 20*time.Second, func() bool {
		return strings.Contains(r.Qdstat(t, "--failures"), "Connection refused")
	}, func() string { return "qdstat --failures does not say why the connector fails" })
	for _, args := range []string{"--failures", "-l --json"} {
		out := r.Qdstat(t, strings.Fields(args)...)
		if !strings.Contains(out, "link refused") || !strings.Contains(out, "nowhere") {
			t.Errorf("qdstat %s does not tell of the refused link:\n%s", args, out)
		}
	}
	if out := r.Qdmanage(t, "", "query", "--type", "router", "recentFailures"); !strings.Contains(out, "link refused") || !strings.Contains(out, "connector failed") {
		t.Errorf("qdmanage does not tell of the refused link and the failed connector:\n%s", out)
	}
	if out := r.Qdmanage(t, "", "query", "--type", "connector", "lastError"); !strings.Contains(out, "Connection refused") {
		t.Errorf("qdmanage does not tell why the connector fails:\n%s", out)
	}
}
