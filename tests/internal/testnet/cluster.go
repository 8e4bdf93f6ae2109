package testnet

import (
	"context"
	"fmt"
	"strings"
	"testing"

	"qdrouter/tests/freeport"
	"qdrouter/tests/internal/rig"
)

// ClusterMembers allocates an address for each member of a cluster.
func ClusterMembers(t testing.TB, ids ...string) (members []string) {
	for _, id := range ids {
		members = append(members, fmt.Sprintf("%s=127.0.0.1:%d", id, freeport.Get(t)))
	}
	return members
}

// MemberSections returns the configuration of a cluster member with an empty data directory.
func MemberSections(t testing.TB, members []string) string {
	return fmt.Sprintf("broker {\n    name: b1\n    dataDir: %s\n}\nbrokerCluster {\n    name: c1\n    members: %s\n}\n", t.TempDir(), strings.Join(members, ","))
}

// ClusterSections returns the configuration of the members A, B and C of a cluster with the queues "q" and "once".
func ClusterSections(t testing.TB) map[string]string {
	ids, sections := []string{"A", "B", "C"}, map[string]string{}
	members := ClusterMembers(t, ids...)
	for _, id := range ids {
		sections[id] = MemberSections(t, members) + "queue {\n    name: q\n}\nqueue {\n    name: once\n    duplicateWindow: 10000\n}\n"
	}
	return sections
}

// WaitMembers waits until the router at addr reports the given number of members as leader or follower, and returns the leader.
func WaitMembers(t testing.TB, addr string, members int) (leader string) {
	t.Helper()
	var rows []map[string]any
	var err error
	rig.Eventually(t, Patience, func() bool {
		ctx, cancel := context.WithTimeout(t.Context(), Patience)
		defer cancel()
		rows, err = rig.Query(ctx, "amqp://"+addr, "$management", "brokerMember", "name", "status", "reason")
		count := map[any]int{}
		for _, row := range rows {
			if count[row["status"]]++; row["status"] == "ACTIVE" {
				leader = fmt.Sprint(row["name"])
			}
		}
		return count["ACTIVE"] == 1 && count["READY"] == members-1
	}, func() string {
		return fmt.Sprintf("the members are %v, %v, want %d leaders or followers", rows, err, members)
	})
	return leader
}

// WaitLeader waits until a member is the leader and has its queues, and returns that member.
func (n *Network) WaitLeader(ids ...string) (leader string) {
	n.T.Helper()
	rig.Eventually(n.T, Patience, func() bool {
		for _, id := range ids {
			if n.URL(id) != "" && len(n.Query(id, "queue", "name")) > 0 {
				leader = id
				return true
			}
		}
		return false
	}, func() string { return "no member hosts the queue" })
	return leader
}
