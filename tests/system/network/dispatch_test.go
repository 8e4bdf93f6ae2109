package network

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/Azure/go-amqp"

	"qdrouter/tests/freeport"
	"qdrouter/tests/internal/rig"
)

// dispatchVariable is the environment variable that names the qdrouterd of Qpid Dispatch 1.19.
const dispatchVariable = "QPID_DISPATCH_ROUTER"

// A drain is invisible to the clients of a queue while a Dispatch router is on their path, as
// during a migration. Dispatch has no broker links. It relays them as routed links, and does not
// pass on revoked credit.
func TestDrainWithADispatchRouter(t *testing.T) {
	program := os.Getenv(dispatchVariable)
	if program == "" {
		t.Skip("set " + dispatchVariable + ` to the qdrouterd of Qpid Dispatch 1.19, and run "make test-dispatch"`)
	}
	const queue = "queue {\n name: orders\n}\n"
	broker := func(t *testing.T) string { return "broker {\n name: b\n dataDir: " + t.TempDir() + "\n}\n" + queue }
	dispatch := func(t *testing.T, links ...string) *node { return startNode(t, program, "dispatch", "", links) }
	current := func(t *testing.T, id string, sections ...string) *node {
		return startNode(t, rig.Program("qdrouterd"), id, "drainOnSigterm: yes\n drainTimeoutSeconds: 15", sections)
	}

	t.Run("between the draining router and the queue", func(t *testing.T) {
		host := current(t, "host", broker(t))
		old := dispatch(t, host.connector(1))
		draining := current(t, "draining", old.connector(1))
		access := current(t, "access", draining.connector(1), old.connector(10))
		access.waitCost(t, "host", 3)
		checkDrain(t, access, draining)
	})
	t.Run("between the clients and the draining router", func(t *testing.T) {
		host := current(t, "host", broker(t))
		draining := current(t, "draining", host.connector(1))
		old := dispatch(t, draining.connector(1), host.connector(10))
		access := current(t, "access", old.connector(1))
		access.waitCost(t, "host", 3)
		checkDrain(t, access, draining)
	})
	t.Run("between the clients and a draining leader", func(t *testing.T) {
		old := dispatch(t)
		access := current(t, "access", old.connector(1))
		cluster := fmt.Sprintf("brokerCluster {\n name: c\n electionTimeout: 2000\n members: A=127.0.0.1:%d,B=127.0.0.1:%d,C=127.0.0.1:%d\n}\n",
			freeport.Get(t), freeport.Get(t), freeport.Get(t))
		var members []*node
		for _, id := range []string{"A", "B", "C"} {
			members = append(members, current(t, id, broker(t), cluster, old.connector(1)))
			access.waitCost(t, id, 2)
		}
		var states []string
		rig.Eventually(t, time.Minute, func() bool {
			states = nil
			for _, m := range members {
				states = append(states, fmt.Sprint(m.Query(t, "brokerCluster", "status")[0]["status"]))
			}
			return slices.Equal(slices.Sorted(slices.Values(states)), []string{"ACTIVE", "READY", "READY"})
		}, func() string { return fmt.Sprint("the members are ", states) })
		checkDrain(t, access, members[slices.Index(states, "ACTIVE")])
	})
}

// A node is an interior router.
type node struct {
	*rig.Router
	port int // for other routers
}

func startNode(t *testing.T, program, id, settings string, sections []string) *node {
	settings += "\n helloMaxAgeSeconds: 20" // a busy machine must not look like a lost neighbour
	path := t.TempDir() + "/router.conf"
	text := fmt.Appendf(nil, "router {\n mode: interior\n id: %s\n %s\n}\n%s%s%s", id, settings,
		rig.ListenerSection("clients", "normal"), rig.ListenerSection("routers", "inter-router"), strings.Join(sections, ""))
	if err := os.WriteFile(path, text, 0o600); err != nil {
		t.Fatal(err)
	}
	r := rig.Run(t, exec.Command(program, "-c", path))
	return &node{r, r.Port(t, "routers")}
}

// connector returns the section by which another router connects to n.
func (n *node) connector(cost int) string {
	return fmt.Sprintf("connector {\n role: inter-router\n host: 127.0.0.1\n port: %d\n cost: %d\n}\n", n.port, cost)
}

// waitCost waits until n's route to another router has the given cost.
func (n *node) waitCost(t *testing.T, id string, cost int64) {
	t.Helper()
	rig.Eventually(t, time.Minute, func() bool {
		return slices.ContainsFunc(n.Query(t, "router.node", "id", "cost"), func(row map[string]any) bool {
			return row["id"] == id && row["cost"] != nil && rig.Number(row["cost"]) == cost
		})
	}, func() string { return fmt.Sprintf("there is no route to %s at cost %d", id, cost) })
}

// checkDrain drains a router while clients of access send to the queue and receive from it. Every message must be accepted and
// received without a failed delivery, and the drain must finish within its time limit.
func checkDrain(t *testing.T, access, draining *node) {
	rig.Eventually(t, time.Minute, func() bool { // a sender has credit without a consumer only when its router knows the queue
		return exec.Command(rig.Program("qdmanage"), "-t", "2", "-b", access.Addr(t), "send", "orders", "probe").Run() == nil
	}, func() string { return "the queue is not reachable" })

	ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
	var clients sync.WaitGroup
	defer clients.Wait()
	defer cancel()
	var mu sync.Mutex
	accepted, received := []string{}, map[string]bool{}
	report := func(format string, args ...any) {
		if ctx.Err() == nil {
			t.Errorf(format, args...)
		}
	}

	session, _ := rig.Dial(t, access.URL(t), nil)
	receiver, err := session.NewReceiver(ctx, "orders", &amqp.ReceiverOptions{Credit: 100})
	if err != nil {
		t.Fatal(err)
	}
	clients.Go(func() {
		for {
			m, err := receiver.Receive(ctx, nil)
			if err == nil {
				err = receiver.AcceptMessage(ctx, m)
			}
			if err != nil {
				report("receive: %v", err)
				return
			}
			if m.Header != nil && m.Header.DeliveryCount > 0 {
				report("message %v has the delivery count %d, want 0", m.Value, m.Header.DeliveryCount)
			}
			mu.Lock()
			received[fmt.Sprint(m.Value)] = true
			mu.Unlock()
		}
	})
	session, _ = rig.Dial(t, access.URL(t), nil)
	sender, err := session.NewSender(ctx, "orders", nil)
	if err != nil {
		t.Fatal(err)
	}
	for thread := range 20 { // so that several messages are always in flight
		clients.Go(func() {
			for i := 0; ; i++ {
				body := fmt.Sprint(thread, "-", i)
				var state amqp.DeliveryState
				receipt, err := sender.SendWithReceipt(ctx, rig.DurableMessage(body), nil)
				if err == nil {
					state, err = receipt.Wait(ctx)
				}
				if _, ok := state.(*amqp.StateAccepted); !ok {
					report("message %s: %T, %v, want accepted", body, state, err)
					return
				}
				mu.Lock()
				accepted = append(accepted, body)
				mu.Unlock()
			}
		})
	}

	// advance waits until 500 more messages have been accepted, and those and all earlier ones have been received.
	advance := func() {
		t.Helper()
		mu.Lock()
		want := len(accepted) + 500
		mu.Unlock()
		var problem string
		rig.Eventually(t, 30*time.Second, func() bool {
			mu.Lock()
			defer mu.Unlock()
			if len(accepted) < want {
				problem = fmt.Sprintf("%d messages were accepted, want %d", len(accepted), want)
				return false
			}
			i := slices.IndexFunc(accepted[:want], func(body string) bool { return !received[body] })
			if i >= 0 {
				problem = "the accepted message " + accepted[i] + " was not received"
			}
			return i < 0
		}, func() string { return problem })
	}
	advance()
	draining.Terminate(t)
	if log := strings.Join(draining.Log(), "\n"); !strings.Contains(log, "Drain finished") || strings.Contains(log, "cannot hand over") {
		t.Error("the drain did not finish within its time limit, or did not hand over the leadership")
	}
	advance()
}
