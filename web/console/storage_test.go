package console

import (
	"context"
	"fmt"
	"reflect"
	"strings"
	"testing"
	"time"

	"qdrouter/management/client"
)

// A router that lacks a type is asked for it once, and its other tables are still read.
func TestRouterWithoutNewerTypes(t *testing.T) {
	asked := map[string]int{}
	agent := client.NewAgent(func(_ context.Context, r client.Request) (client.Reply, error) {
		name := r.Properties.Text("entityType")
		name = name[strings.LastIndexByte(name, '.')+1:]
		asked[name]++
		if name != "broker" {
			return client.Reply{Status: client.StatusNotImplemented}, nil
		}
		table := client.Map{{Key: "attributeNames", Value: []any{"name"}}, {Key: "results", Value: []any{[]any{"b1"}}}}
		return client.Reply{Status: client.StatusOK, Body: client.Encode(table)}, nil
	})
	r := &polledRouter{id: "A", unsupported: map[string]bool{}}
	for range 2 {
		tables, err := queryStorage(t.Context(), agent, &client.Table{}, true, r.unsupported)
		if err != nil {
			t.Fatal(err)
		}
		r.updateStorage(&client.Table{}, tables)
	}
	want := map[string]int{"broker": 2, "brokerCluster": 1, "brokerMember": 1, "replicationSource": 1, "replicationBridge": 1}
	if !reflect.DeepEqual(asked, want) || len(r.brokers) != 1 {
		t.Errorf("queries %v and brokers %v, want %v and one broker", asked, r.brokers, want)
	}
}

// Two sites may name their clusters alike. A lost leader's last report does not outrank the new leader's, and its queues are gone.
func TestClustersAreMerged(t *testing.T) {
	member := func(router, id, status string, term int64, members ...memberRow) storage {
		s := storage{clusters: []clusterReport{{router: router, member: router, name: "c1", id: id, broker: "b1", status: status, term: term, members: members}}}
		if status == statusLeader {
			s.queues = []queueRow{{Name: "q", Router: router, Broker: "b1"}}
		}
		return s
	}
	n := buildSnapshot("B", map[string]*polledRouter{
		"B": {storage: member("B", "main", statusLeader, 3, memberRow{ID: "A", Status: statusSilent}, memberRow{ID: "B", Status: statusLeader})},
	}, map[string]*lastSeen{
		"A": {storage: member("A", "main", statusLeader, 2, memberRow{ID: "A", Status: statusLeader}, memberRow{ID: "B", Status: "READY"})},
		"X": {storage: member("X", "backup", statusLeader, 9, memberRow{ID: "X", Status: statusLeader})},
	}, time.Now())
	var got []string
	for _, c := range n.Clusters {
		got = append(got, fmt.Sprintf("%s led by %q", c.Key, c.Leader))
	}
	for _, q := range n.Queues {
		got = append(got, fmt.Sprintf("%s of %s lost=%v", q.Router, q.Cluster, q.Lost))
	}
	if want := []string{`main led by "B"`, `backup led by ""`, "B of main lost=false", "X of backup lost=true"}; !reflect.DeepEqual(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}

// A durable queue shows the state of its broker's disk. The free space is left out for a router that does not report it.
func TestDiskOfBrokers(t *testing.T) {
	table := func(names []any, rows ...any) *client.Table {
		body := client.Encode(client.Map{{Key: "attributeNames", Value: names}, {Key: "results", Value: rows}})
		found, err := client.NewAgent(func(context.Context, client.Request) (client.Reply, error) {
			return client.Reply{Status: client.StatusOK, Body: body}, nil
		}).Query(t.Context(), "", nil, 0)
		if err != nil {
			t.Fatal(err)
		}
		return found
	}
	r := &polledRouter{rates: rates{now: map[string]float64{}}}
	r.updateStorage(table([]any{"broker", "durable"}, []any{"b1", true}, []any{"b1", false}, []any{"b2", true}),
		storageTables{"broker": table([]any{"name", "state", "diskFree"}, []any{"b1", "full", int64(0)}, []any{"b2", "running", nil})})
	if got, want := []string{r.queues[0].Disk, r.queues[1].Disk, r.queues[2].Disk}, []string{"full", "", ""}; !reflect.DeepEqual(got, want) {
		t.Errorf("the queues have the disk states %q, want %q", got, want)
	}
	if r.brokers[0].DiskFree == nil || r.brokers[1].DiskFree != nil {
		t.Errorf("free space %v and %v, want 0 and none", r.brokers[0].DiskFree, r.brokers[1].DiskFree)
	}
}

// Qpid Dispatch 1.19 logs an error for each query of a type that it lacks.
func TestNoQueueQueryToQpidDispatch(t *testing.T) {
	agent := client.NewAgent(func(_ context.Context, r client.Request) (client.Reply, error) {
		if name := r.Properties.Text("entityType"); strings.HasSuffix(name, ".queue") {
			t.Errorf("the console queried %s", name)
		}
		return client.Reply{Status: client.StatusOK, Body: client.Encode(client.Map{{Key: "attributeNames", Value: []any{"id"}}})}, nil
	})
	if _, err := queryTables(t.Context(), agent, map[string]bool{}); err != nil {
		t.Fatal(err)
	}
}

// After an internal error, the next poll asks for the queues again.
func TestTemporaryErrorHidesNoQueues(t *testing.T) {
	agent := client.NewAgent(func(context.Context, client.Request) (client.Reply, error) {
		return client.Reply{Status: client.StatusInternalServerError}, nil
	})
	lacks := map[string]bool{}
	if _, err := queryTables(t.Context(), agent, lacks); err == nil || len(lacks) > 0 {
		t.Errorf("error %v and unsupported types %v, want an error and none", err, lacks)
	}
}

func TestLostRoutersAreLimited(t *testing.T) {
	start, memory, present := time.Now(), routerMemory{}, map[string]*polledRouter{}
	for i := range maxLost + 1 {
		present[fmt.Sprint(i)] = &polledRouter{polledAt: start.Add(time.Duration(i))}
	}
	for _, step := range []struct {
		what     string
		present  map[string]*polledRouter
		complete bool
		after    time.Duration
		lost     int
	}{
		{"all are present", present, true, 0, 0},
		{"discovery has restarted", nil, false, 0, 0},
		{"all are gone", nil, true, 0, maxLost},
		{"discovery has restarted again", nil, false, 0, maxLost},
		{"one is back", map[string]*polledRouter{"1": {}}, true, 0, maxLost - 1},
		{"time has passed", nil, true, lostTimeout + time.Second, 0},
	} {
		if lost := memory.update(step.present, step.complete, start.Add(step.after)); len(lost) != step.lost || lost["0"] != nil {
			t.Errorf("%s: %d routers are lost, want the newest %d", step.what, len(lost), step.lost)
		}
	}
}

func TestFollowerDescribesAClusterBetterThanAMemberThatIsCutOff(t *testing.T) {
	cutOff := &clusterReport{router: "A", status: "STALLED", term: 3, members: []memberRow{{ID: "C", Status: statusSilent}}}
	follower := &clusterReport{router: "B", status: statusReady, term: 3, members: []memberRow{{ID: "C", Status: statusLeader}}}
	if c := mergeCluster([]*clusterReport{cutOff, follower}, nil); c.Leader != "C" {
		t.Errorf("the cluster is %+v, want the leader C", c)
	}
}
