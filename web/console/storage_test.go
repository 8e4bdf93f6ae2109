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
