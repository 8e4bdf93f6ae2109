package brokers

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/Azure/go-amqp"

	"qdrouter/tests/internal/rig"
	"qdrouter/tests/internal/testnet"
)

// Two RabbitMQ servers run side by side, and each passes messages through a queue. They leave no process behind.
func TestRabbitRig(t *testing.T) {
	t.Parallel()
	var dirs []string
	t.Run("two servers", func(t *testing.T) {
		a, b := rig.StartRabbit(t, "q1"), rig.StartRabbit(t, "q1")
		dirs = []string{a.Dir(), b.Dir()}
		for _, r := range []*rig.Rabbit{a, b} {
			if len(processesOf(t, r.Dir())) == 0 {
				t.Fatal("no process has the server's folder in its environment")
			}
			s, ctx := rig.Dial(t, r.URL(), nil)
			sender, err := s.NewSender(ctx, "/queue/q1", nil)
			if err != nil {
				t.Fatal(err)
			}
			for _, text := range []string{"a", "b", "c"} {
				if err := sender.Send(ctx, &amqp.Message{Value: text}, nil); err != nil {
					t.Fatal(err)
				}
			}
			testnet.WaitUntil(t, "three messages", func() bool { return r.Depth(t, "q1") == 3 })
			receiver, err := s.NewReceiver(ctx, "/queue/q1", &amqp.ReceiverOptions{Credit: 3})
			if err != nil {
				t.Fatal(err)
			}
			var got []string
			for range 3 {
				m, err := receiver.Receive(ctx, nil)
				if err != nil {
					t.Fatal(err)
				}
				if err := receiver.AcceptMessage(ctx, m); err != nil {
					t.Fatal(err)
				}
				text, _ := m.Value.(string)
				got = append(got, text)
			}
			if !slices.Equal(got, []string{"a", "b", "c"}) {
				t.Errorf("received %q", got)
			}
			testnet.WaitUntil(t, "an empty queue", func() bool { return r.Depth(t, "q1") == 0 })
		}
		if n := a.Depth(t, "later"); n != -1 {
			t.Errorf("depth %d of a queue that does not exist", n)
		}
		a.AddQueue(t, "later", true)
		if n := a.Depth(t, "later"); n != 0 {
			t.Errorf("depth %d of a new queue", n)
		}
		// A durable message survives a restart.
		s, ctx := rig.Dial(t, a.URL(), nil)
		sender, err := s.NewSender(ctx, "/amq/queue/later", nil)
		if err != nil {
			t.Fatal(err)
		}
		if err := sender.Send(ctx, &amqp.Message{Header: &amqp.MessageHeader{Durable: true}, Value: "kept"}, nil); err != nil {
			t.Fatal(err)
		}
		a.Stop(t)
		a.Start(t)
		testnet.WaitUntil(t, "the message", func() bool { return a.Depth(t, "later") == 1 })
		a.RemoveQueue(t, "later")
		if n := a.Depth(t, "later"); n != -1 {
			t.Errorf("depth %d of a deleted queue", n)
		}
		b.Kill(t) // RabbitMQ may lose its last second of writes, so only the restart is checked
		b.Start(t)
	})
	for _, dir := range dirs {
		if left := processesOf(t, dir); len(left) > 0 {
			t.Errorf("left behind: %q", left)
		}
	}
}

// processesOf returns the command lines of the processes whose environment
// names dir.
func processesOf(t *testing.T, dir string) []string {
	t.Helper()
	envs, err := filepath.Glob("/proc/[0-9]*/environ")
	if err != nil {
		t.Fatal(err)
	}
	var list []string
	for _, path := range envs {
		env, err := os.ReadFile(path)
		if err != nil || !strings.Contains(string(env), dir) {
			continue // the process belongs to another user, or has exited
		}
		line, _ := os.ReadFile(filepath.Join(filepath.Dir(path), "cmdline"))
		list = append(list, string(line))
	}
	return list
}
