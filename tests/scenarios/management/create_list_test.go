package management

import (
	"context"
	"encoding/json"
	"fmt"
	"net"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	agents "qdrouter/management/client"
	. "qdrouter/tests/internal/client"
	"qdrouter/tests/internal/simnet"
	. "qdrouter/tests/internal/testbed"
	"qdrouter/tools/manage"
)

// The tests in this file cover qdmanage create --stdin with a list of queues (MG 12.5).

const operatorTrip = 80 * time.Millisecond

// createQueues creates the queues acme/q1 to acme/qCOUNT from a distant host, and returns what qdmanage prints.
func createQueues(ctx context.Context, t *Simulation, port int, agent string, count int) (out, notes string, err error) {
	distant := func(from, to string) bool { return from == "operator" || to == "operator" }
	t.Network.Delay(distant, operatorTrip/2)
	t.Network.Limit(distant, 1<<30) // without a bandwidth, a write waits until the previous one has arrived
	conn, err := agents.Dial(ctx, agents.Options{Timeout: 5 * time.Second, Connect: func(ctx context.Context) (net.Conn, error) {
		return t.Network.Host("operator").Dial(ctx, fmt.Sprint("127.0.0.1:", port))
	}})
	if err != nil {
		return "", "", err
	}
	defer conn.Close()
	a, err := conn.Open(ctx, agent)
	if err != nil {
		return "", "", err
	}
	var list []map[string]string
	for i := range count {
		list = append(list, map[string]string{"name": fmt.Sprint("acme/q", i+1)})
	}
	in, _ := json.Marshal(list)
	task, _ := manage.Parse([]string{"create"}, manage.Options{Type: "queue", Stdin: true})
	var o, n strings.Builder
	err = task.Run(ctx, a, strings.NewReader(string(in)), &o, &n)
	return o.String(), n.String(), err
}

func TestListOfQueuesTakesFewRoundTrips(t *testing.T) {
	t.Parallel()
	const count = 700 // more than a link's credit, and than an agent forwards for one user
	for name, start := range map[string]func(*Simulation) (port int, agent string){
		"local": func(t *Simulation) (int, string) {
			r := Standalone(t)
			Start(r)
			return r.Clients, "$management"
		},
		"little credit": func(t *Simulation) (int, string) {
			r := Standalone(t)
			port := r.Listen(Attributes{"linkCapacity": 40})
			Start(r)
			return port, "$management"
		},
		"another router": func(t *Simulation) (int, string) {
			host, access := StartHostAndAccess(t, nil, QueueSection("old"))
			return access.Clients, "_topo/0/" + host.ID + "/$management"
		},
		"follower": func(t *Simulation) (int, string) {
			_, follower := StartLeaderAndFollower(t)
			return follower.Clients, "$management"
		},
		"tenant": func(t *Simulation) (int, string) {
			r := Standalone(t, VhostPolicy, StoreSection(t), RouterVhost("acme", AnyAddress+`, "managementScope": "tenant"`))
			port := r.Listen(Attributes{"policyVhost": "acme", "multiTenant": true})
			Start(r)
			return port, "_local/$management"
		},
	} {
		Simulated(t, name, func(t *Simulation) {
			port, agent := start(t)
			began := time.Now()
			out, notes, err := createQueues(t.Context(), t, port, agent, count)
			if took := time.Since(began); err != nil || took > count/10*operatorTrip {
				t.Fatalf("took %v: %v\n%s", took, err, notes)
			}
			var queues []struct{ Name string }
			if err := json.Unmarshal([]byte(out), &queues); err != nil || len(queues) != count {
				t.Fatalf("printed %d queues: %v", len(queues), err)
			}
			for i, q := range queues {
				if q.Name != fmt.Sprint("acme/q", i+1) {
					t.Fatalf("element %d of the output is %s", i+1, q.Name)
				}
			}
		})
	}
}

// listedElements returns the numbers in the line of notes that has a title.
func listedElements(notes, title string) (numbers []int) {
	line := regexp.MustCompile("(?m)^" + title + ": .*").FindString(notes)
	for _, span := range regexp.MustCompile(`(\d+)(?:-(\d+))?`).FindAllStringSubmatch(line, -1) {
		first, _ := strconv.Atoi(span[1])
		last, _ := strconv.Atoi(span[2])
		for n := first; n <= max(first, last); n++ {
			numbers = append(numbers, n)
		}
	}
	return numbers
}

func TestStoppedListSaysWhichQueuesExist(t *testing.T) {
	t.Parallel()
	const count = 900
	toOperator := simnet.Paths(func(_, to string) bool { return to == "operator" })
	for name, tt := range map[string]struct {
		stop    func(t *Simulation, interrupt func())
		unknown bool
	}{
		"refusal": {func(*Simulation, func()) {}, false},
		"cut":     {func(t *Simulation, _ func()) { t.Network.Reset(toOperator) }, true},
		"silence": {func(t *Simulation, _ func()) { t.Cleanup(t.Network.Block(toOperator)) }, true},
		"Ctrl-C":  {func(_ *Simulation, interrupt func()) { interrupt() }, false},
		"Ctrl-C in silence": {func(t *Simulation, interrupt func()) {
			t.Cleanup(t.Network.Block(toOperator))
			interrupt()
		}, true},
	} {
		Simulated(t, name, func(t *Simulation) {
			r := Standalone(t, QueueSection("acme/q750"))
			Start(r)
			ctx, interrupt := context.WithCancel(t.Context())
			defer interrupt()
			// By then the window has grown to its limit, and element 750 is still some round trips away.
			time.AfterFunc(17*operatorTrip+operatorTrip/4, func() { tt.stop(t, interrupt) })
			began := time.Now()
			out, notes, err := createQueues(ctx, t, r.Clients, "$management", count)
			created, unknown := listedElements(notes, "Created"), listedElements(notes, "May have been created")
			if took := time.Since(began); err == nil || out != "" || len(created) < 100 || (len(unknown) > 0) != tt.unknown || took > 8*time.Second {
				t.Fatalf("after %v: %v\n%s", took, err, notes)
			}
			if all := slices.Concat(created, unknown, listedElements(notes, "Refused"), listedElements(notes, "Not tried")); len(all) != count {
				t.Errorf("the note lists %d elements:\n%s", len(all), notes)
			}
			exists := map[any]bool{}
			for _, row := range r.Query(t, "queue", "name") {
				exists[row["name"]] = true
			}
			for n := 1; n <= count; n++ {
				if has := exists[fmt.Sprint("acme/q", n)]; n != 750 && !slices.Contains(unknown, n) && has != slices.Contains(created, n) {
					t.Fatalf("element %d exists: %v, but the note is\n%s", n, has, notes)
				}
			}
		})
	}
}

// Each commit takes a round trip between the members. The other client has the same user.
func TestListOfQueuesDoesNotDelayAnotherClient(t *testing.T) {
	t.Parallel()
	const commit = 40 * time.Millisecond
	for _, at := range []string{"leader", "follower"} {
		Simulated(t, at, func(t *Simulation) {
			leader, r := StartLeaderAndFollower(t)
			if at == "leader" {
				r = leader
			}
			t.SlowDown(leader, commit/2)
			other := r.Agent(t)
			var running sync.WaitGroup
			defer running.Wait()
			running.Go(func() {
				if _, notes, err := createQueues(t.Context(), t, r.Clients, "$management", 300); err != nil {
					t.Errorf("%v\n%s", err, notes)
				}
			})
			time.Sleep(time.Second)
			for i := range 20 {
				began := time.Now()
				_, err := other.Call("CREATE", "queue", fmt.Sprint("other", i), nil)
				if took := time.Since(began); err != nil || took > 20*commit {
					t.Fatalf("request %d took %v: %v", i, took, err)
				}
			}
		})
	}
}

// A follower gives up a forwarded request after a minute, which is the time of 100 such commits.
func TestListOfQueuesSlowsDownForASlowCluster(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		leader, follower := StartLeaderAndFollower(t)
		t.SlowDown(leader, 300*time.Millisecond)
		if _, notes, err := createQueues(t.Context(), t, follower.Clients, "$management", 250); err != nil {
			t.Errorf("%v\n%s", err, notes)
		}
	})
}
