package abuse

import (
	"fmt"
	"net"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"qdrouter/amqp"
	"qdrouter/tests/internal/rig"
)

// Thousands of wrong passwords slow down the guessing client, not the router. Meanwhile another user from the same host logs in
// without delay, and the log gets one line.
func TestPasswordGuessing(t *testing.T) {
	guesses := 60
	if os.Getenv("QDROUTER_FULL") != "" {
		guesses = 5000
	}
	users := filepath.Join(t.TempDir(), "users")
	if err := os.WriteFile(users, []byte("alice:secret\nbob:secret\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	r := rig.Start(t, rig.Config{Router: "    usersFile: " + users, Extra: `
listener {
    name: guarded
    host: 127.0.0.1
    port: 0
    authenticatePeer: yes
}
`})
	r.Qdmanage(t, "", "update", "--type", "log", "--name", "log/SERVER", "enable=info+")
	addr := fmt.Sprintf("127.0.0.1:%d", r.Port(t, "guarded"))
	// login returns the SASL outcome code.
	login := func(user, password string) (code uint8, err error) {
		nc, err := net.Dial("tcp", addr)
		if err != nil {
			return 0, err
		}
		defer nc.Close()
		nc.SetDeadline(time.Now().Add(time.Minute))
		init := &amqp.SASLInit{Mechanism: "PLAIN", InitialResponse: amqp.Some([]byte("\x00" + user + "\x00" + password))}
		nc.Write(amqp.AppendFrame(amqp.HeaderSASL[:], amqp.FrameSASL, 0, init))
		var all []byte
		for b := make([]byte, 512); ; {
			n, err := nc.Read(b)
			all = append(all, b[:n]...)
			for rest := all[min(8, len(all)):]; len(rest) >= 8; {
				h, ok, _ := amqp.ParseFrameHeader(rest, 4096)
				if !ok || int(h.Size) > len(rest) {
					break
				}
				if p, _, _ := amqp.DecodeSASL(rest[8:h.Size]); p != nil {
					if o, ok := p.(*amqp.SASLOutcome); ok {
						return o.Code, nil
					}
				}
				rest = rest[h.Size:]
			}
			if err != nil {
				return 0, err
			}
		}
	}
	before, memory, filesBefore := r.Counts(t), r.RSS(t), openDescriptors(t, r)
	var all sync.WaitGroup
	places := make(chan struct{}, 100)
	begin := time.Now()
	for i := range guesses {
		places <- struct{}{}
		if i == guesses/2 {
			if code, err := login("bob", "secret"); code != amqp.SASLCodeOK || err != nil {
				t.Errorf("bob: outcome %d, %v", code, err)
			}
		}
		all.Go(func() {
			defer func() { <-places }()
			if code, err := login("alice", fmt.Sprint("guess", i)); code != amqp.SASLCodeAuth || err != nil {
				t.Errorf("guess %d: outcome %d, %v", i, code, err)
			}
		})
	}
	all.Wait()
	took := time.Since(begin)
	r.CheckHealthy(t, before)
	if n, most := strings.Count(strings.Join(r.Log(), "\n"), "user not found or wrong password"), 1+int(took.Minutes()); n < 1 || n > most {
		t.Errorf("%d log lines of wrong passwords in %v, want one a minute", n, took)
	}
	var files int
	rig.Eventually(t, 20*time.Second, func() bool {
		files = openDescriptors(t, r)
		return files <= filesBefore
	}, func() string { return fmt.Sprintf("%d descriptors, %d before", files, filesBefore) })
	grown := r.RSS(t) - memory
	t.Logf("%d guesses took %v; the router uses %d more bytes, and %d descriptors as before", guesses, took, grown, files)
	if grown > 32<<20 {
		t.Errorf("the router uses %d more bytes than before, want at most 32 MiB", grown)
	}
}

// openDescriptors counts the router's open file descriptors.
func openDescriptors(t *testing.T, r *rig.Router) int {
	t.Helper()
	all, err := os.ReadDir(fmt.Sprintf("/proc/%d/fd", r.PID()))
	if err != nil {
		t.Fatal(err)
	}
	return len(all)
}
