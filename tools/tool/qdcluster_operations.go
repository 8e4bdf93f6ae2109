package tool

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"qdrouter/config"
	"qdrouter/management/client"
)

// runOperation asks for confirmation, invokes op on a member, and waits until the member is in one of states. The state "" means
// that it is no longer a member.
func (t *clusterTool) runOperation(ctx context.Context, op, warning, id string, states ...string) error {
	m, err := t.findMember(id)
	if err != nil {
		return err
	}
	if !t.confirm(warning) {
		return errCanceled
	}
	if err := t.invoke(ctx, op, m.identity, nil); err != nil {
		return err
	}
	return t.awaitState(ctx, m.identity, states...)
}

var errCanceled = client.Failf("ClusterError", "Operation canceled")

// invoke requests an operation on a member, and returns when the router has carried it out.
func (t *clusterTool) invoke(ctx context.Context, op, identity string, args client.Map) error {
	reply, err := t.agent.Invoke(ctx, op, args.With("type", config.LongName("brokerMember")).With("identity", identity), nil)
	if body, _ := reply.(client.Map); err != nil || body.Text("state") != "begun" {
		return err
	}
	for end := time.Now().Add(memberTimeout); time.Now().Before(end); time.Sleep(100 * time.Millisecond) {
		if pending, err := t.operationPending(ctx, identity); err != nil || !pending {
			return err
		}
	}
	return client.Failf("ClusterError", "%s of the member %s has not finished after %v; it may still take effect", op, identity, memberTimeout)
}

// operationPending reports whether an operation on a member's cluster is still running. If none is, it returns the error of the
// last operation.
func (t *clusterTool) operationPending(ctx context.Context, identity string) (bool, error) {
	table, err := t.agent.Query(ctx, config.LongName("brokerCluster"), nil, 0)
	if err != nil {
		return false, err
	}
	for row := range table.All() {
		if !strings.HasPrefix(identity, fmt.Sprint(row[table.Column("name")], "/")) {
			continue
		}
		if n, _ := row[table.Column("pendingOperations")].(int64); n > 0 {
			return true, nil
		}
		if failure := row[table.Column("lastOperationError")]; failure != nil {
			return false, client.Failf("ClusterError", "%v", failure)
		}
	}
	return false, nil
}

// Timeouts for a member to reach a state, and to catch up with the leader.
const (
	memberTimeout  = 30 * time.Second
	catchUpTimeout = time.Hour
)

// awaitState polls until a member is in one of states.
func (t *clusterTool) awaitState(ctx context.Context, identity string, states ...string) error {
	for start, limit := time.Now(), memberTimeout; ; time.Sleep(100 * time.Millisecond) {
		if err := t.loadMembers(ctx); err != nil {
			return err
		}
		m, _ := t.findMember(identity)
		switch {
		case slices.Contains(states, m.status):
			return nil
		case time.Since(start) < limit:
		case m.status == "CATCH-UP" && limit == memberTimeout && slices.Contains(states, "READY"):
			limit = catchUpTimeout
			fmt.Fprintf(t.streams.Out, "The member %s is catching up. It continues if you interrupt this command.\n", m.id)
			if err := t.streams.Flush(); err != nil {
				return err
			}
		default:
			return client.Failf("ClusterError", "The member %s is still %s: %s", identity, cmp.Or(m.status, "not in the cluster"), cmp.Or(m.reason, "see the log of its router"))
		}
	}
}

// addMember adds the member given as [CLUSTER/]ID[=HOST:PORT] to its cluster.
func (t *clusterTool) addMember(ctx context.Context, member string) error {
	id, address, _ := strings.Cut(member, "=")
	identity, name := id, t.members[0].cluster
	if !slices.ContainsFunc(t.members, func(m clusterMember) bool { return strings.HasPrefix(id, m.cluster+"/") }) {
		identity = name + "/" + id
		if t.members[len(t.members)-1].cluster != name {
			return client.Failf("ClusterError", "The router is part of several clusters: specify one, as in %s", identity)
		}
	}
	if !t.confirm("The router " + id + " will join the cluster and receive its queues. If it has other data, that data moves to a backup directory") {
		return errCanceled
	}
	if err := t.invoke(ctx, "ADD", identity, client.Map{{Key: "address", Value: address}}); err != nil {
		return err
	}
	return t.awaitState(ctx, identity, "READY", "ACTIVE")
}

// stopAll stops every cluster of the router, and waits until all reachable members have stopped.
func (t *clusterTool) stopAll(ctx context.Context) error {
	if !t.confirm("This command will shut down the entire cluster") {
		return errCanceled
	}
	asked := map[string]bool{}
	for _, m := range t.members {
		if !asked[m.cluster] {
			asked[m.cluster] = true
			if err := t.invoke(ctx, "STOP-ALL", m.identity, nil); err != nil {
				return err
			}
		}
		if err := t.awaitState(ctx, m.identity, "STOPPED", "FAILED", "SILENT", ""); err != nil {
			return err
		}
	}
	margin := map[string]int{} // by cluster: silent members minus stopped ones
	for _, m := range t.members {
		if m.status != "SILENT" {
			margin[m.cluster]--
			continue
		}
		margin[m.cluster]++
		fmt.Fprintf(t.streams.Out, "The member %s does not answer: it may still be running.\n", m.id)
	}
	for name, silent := range margin {
		if silent > 0 {
			return client.Failf("ClusterError", "A majority of the cluster %s did not answer, and may still be running", name)
		}
	}
	return nil
}

// recoverCluster forms a new cluster from the router's own member. If the router has several, it prefers a stalled one.
func (t *clusterTool) recoverCluster(ctx context.Context) error {
	table, err := t.agent.Query(ctx, config.LongName("router"), []string{"id"}, 1)
	if err != nil {
		return err
	}
	self := ""
	for row := range table.All() {
		self, _ = row[0].(string)
	}
	own := slices.DeleteFunc(slices.Clone(t.members), func(m clusterMember) bool { return m.router != self })
	if len(own) == 0 {
		return client.Failf("ClusterError", "The router %s hosts no cluster member", self)
	}
	m := own[max(0, slices.IndexFunc(own, func(m clusterMember) bool { return m.status == "STALLED" }))]
	if err := t.runOperation(ctx, "RECOVER", "The member "+m.id+" will continue alone with its own data; data stored only on other members is lost, and those members must resync", m.identity, "ACTIVE"); err != nil {
		return err
	}
	fmt.Fprintf(t.streams.Out, "The member %s is now the only member of the cluster. Its log ends at entry %d; any later entries on other members are lost.\n", m.id, m.lastIndex)
	return nil
}
