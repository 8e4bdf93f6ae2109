package console

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"qdrouter/config"
	"qdrouter/management/client"
)

// dispatchAgent stands in for the agent of a Qpid Dispatch 1.19 router. It has only the given types,
// and of the requested attributes only those that 1.19 has.
func dispatchAgent(t *testing.T, rows map[string][]map[string]any) *client.Agent {
	return client.NewAgent(func(_ context.Context, r client.Request) (client.Reply, error) {
		name := strings.TrimPrefix(r.Properties.Text("entityType"), "org.apache.qpid.dispatch.")
		if rows[name] == nil {
			t.Errorf("the console queried %s", name)
		}
		var names, results []any
		for _, attribute := range wantedColumns[name] {
			if !slices.ContainsFunc(config.TypeByName(name).Attributes, func(a config.Attribute) bool { return a.Name == attribute && a.New }) {
				names = append(names, attribute)
			}
		}
		for _, row := range rows[name] {
			var values []any
			for _, attribute := range names {
				values = append(values, row[attribute.(string)])
			}
			results = append(results, values)
		}
		return client.Reply{Status: client.StatusOK, Body: client.Encode(client.Map{{Key: "attributeNames", Value: names}, {Key: "results", Value: results}})}, nil
	})
}

// The address of a 1.19 router has counted 1,000 messages of an edge router's former connection. A
// client has sent 100, and sends 20 a second to a receiver. An edge router that is connected sends 50 a second.
func TestQpidDispatchShowsOnlyWhatItsClientsDid(t *testing.T) {
	for _, hasEdge := range []bool{true, false} {
		r, start := &polledRouter{id: "A", unsupported: map[string]bool{}}, time.Now()
		for second := range int64(2) {
			own, relayed := 100+20*second, int64(0)
			connections := []map[string]any{{"identity": "1", "role": "normal", "container": "shop"}}
			if hasEdge {
				relayed = 50 * second
				connections = append(connections, map[string]any{"identity": "2", "role": "edge", "container": "E"})
			}
			link := func(id, connection, direction string, count int64) map[string]any {
				return map[string]any{"identity": id, "connectionId": connection, "linkType": "endpoint", "linkDir": direction, "owningAddr": "M0orders",
					"deliveryCount": count, "creditAvailable": int64(1)}
			}
			tables, err := queryTables(t.Context(), dispatchAgent(t, map[string][]map[string]any{
				"router": {{"id": "A", "mode": "interior", "version": "1.19.0"}}, "connection": connections,
				"router.link":    {link("1", "1", "in", own), link("2", "1", "out", own+relayed), link("3", "2", "in", relayed)},
				"router.address": {{"key": "M0orders", "distribution": "balanced", "deliveriesIngress": 1000 + own + relayed, "deliveriesEgress": 1000 + own + relayed}},
			}), r.unsupported)
			if err != nil {
				t.Fatal(err)
			}
			r.update(tables, start.Add(time.Duration(second)*time.Second))
		}
		a := buildSnapshot("A", map[string]*polledRouter{"A": r}, nil, start).Addresses[0]
		got := fmt.Sprintf("total %d, in %v/s, out %v/s", a.Total, a.RateIn, a.RateOut)
		want := fmt.Sprintf("total 120, in 20/s, out %d/s", map[bool]int{true: 70, false: 20}[hasEdge])
		if got != want {
			t.Errorf("with an edge router %v: %s, want %s", hasEdge, got, want)
		}
	}
}

// The leader's last report says that all is well, but its followers have since lost contact with it.
func TestMemberIsInSyncOnlyIfItsLaterReportAgrees(t *testing.T) {
	now := time.Now()
	members := []memberRow{{ID: "A", Status: statusLeader}, {ID: "B", Status: statusReady}}
	for offset, want := range map[time.Duration]string{time.Second: "STALLED", -time.Second: statusReady} {
		c := mergeCluster([]*clusterReport{
			{router: "A", member: "A", status: statusLeader, term: 2, members: members, at: now},
			{router: "B", member: "B", status: "STALLED", term: 2, members: members, at: now.Add(offset)},
		}, nil)
		if got := c.Members[1].Status; got != want {
			t.Errorf("B reports %v after the leader, and is %s, want %s", offset, got, want)
		}
	}
}
