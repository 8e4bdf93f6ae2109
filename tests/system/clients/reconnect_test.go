package clients

import (
	"fmt"
	"os/exec"
	"testing"
	"time"

	"qdrouter/tests/internal/rig"
)

// Clients that an operator repeatedly asks to reconnect lose no message, and the router records no failure.
func TestReconnect(t *testing.T) {
	rig.NeedProton(t)
	r := rig.Start(t, rig.Config{})
	addr, done, ended := r.Addr(t), make(chan struct{}), make(chan error, 1)
	go func() {
		for {
			select {
			case <-done:
				ended <- nil
				return
			default:
			}
			out, err := exec.Command(rig.Program("qdmanage"), "-b", addr, "create", "--type", "reconnect", "perSecond=100").CombinedOutput()
			if err != nil {
				ended <- fmt.Errorf("%w: %s", err, out)
				return
			}
			select { // one at a time, as an operator would
			case <-done:
			case <-time.After(200 * time.Millisecond):
			}
		}
	}()
	func() {
		defer func() {
			close(done)
			if err := <-ended; err != nil {
				t.Error(err)
			}
		}()
		report := rig.Python(t, "reconnect.py", addr, "orders", "3")
		t.Log(report)
		if rig.Number(report["missing"]) != 0 {
			t.Error("messages got lost")
		}
	}()
	for _, row := range r.Query(t, "listener", "name", "failedConnections", "lastError") {
		if rig.Number(row["failedConnections"]) != 0 {
			t.Errorf("a connection counts as failed: %v", row)
		}
	}
}
