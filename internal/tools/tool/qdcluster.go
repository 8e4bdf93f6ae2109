package tool

import (
	"bufio"
	"cmp"
	"context"
	"fmt"
	"net"
	"slices"
	"strings"
	"time"

	"github.com/spf13/pflag"

	"qdrouter/config"
	"qdrouter/internal/tools/cli"
	"qdrouter/management/client"
)

// A clusterTool is one run of qdcluster.
type clusterTool struct {
	conn    *client.Conn
	agent   *client.Agent
	streams cli.Streams
	force   bool // skip confirmation prompts
	numeric bool // do not resolve host names
	members []clusterMember
}

// A clusterMember is one brokerMember entity of the router.
type clusterMember struct {
	id, identity, cluster, status, reason, url, router string
	behind, lastIndex, version                         int64
}

// Qdcluster returns the command that inspects and administers a broker cluster. Its output and its short options follow
// qpid-cluster.
func Qdcluster(version string, stores Stores) *cli.Command {
	var connection cli.Connection
	flags := cli.NewFlags()
	all := flags.BoolP("all-connections", "C", false, "View client connections to all cluster members")
	of := flags.StringP("connections", "c", "", "View client connections to specified member, `ID`")
	drop := flags.StringP("del-connection", "d", "", "Disconnect a client connection, from `HOST:PORT`")
	stop := flags.StringP("stop", "s", "", "Stop one member of the cluster by its `ID`, until its router is restarted")
	stopAll := flags.BoolP("all-stop", "k", false, "Shut down the whole cluster")
	force := flags.BoolP("force", "f", false, "Suppress the 'are-you-sure?' prompt")
	numeric := flags.BoolP("numeric", "n", false, "Don't resolve names")
	transfer := flags.String("transfer", "", "transfer leadership to the member `ID`")
	add := flags.String("add", "", "add the running member `ID` to the cluster; use ID=HOST:PORT if it is not in the configuration")
	remove := flags.String("remove", "", "remove the permanently lost member `ID` from the cluster")
	revive := flags.Bool("recover", false, "after the permanent loss of a majority, form a new cluster from this router's member alone")
	backup := flags.String("backup", "", "write a backup of the running broker's durable queues to `FILE`; --force replaces an existing file")
	broker := flags.String("broker", "", "with --backup: the `NAME` of the broker, if the router has several")
	offline := addStoreFlags(flags)
	cli.MarkAdded(flags, "transfer", "add", "remove", "recover", "backup", "broker")
	options := connection.Flags()
	return &cli.Command{
		Name:      "qdcluster [router-addr | store]",
		Intro:     routerAddressHelp,
		Version:   version,
		Arguments: true,
		Values:    connection.Values(),
		Groups:    []cli.Group{{Flags: flags}, {Title: "Connection Options", Flags: options}},
		Run: func(ctx context.Context, args []string, s cli.Streams) error {
			t := &clusterTool{streams: s, force: *force, numeric: *numeric}
			if err := checkBackupFlags(flags, args); err != nil {
				return err
			}
			if *offline != (storeFlags{}) || (len(args) > 0 && args[0] == "store") {
				return t.runStore(stores, args, offline)
			}
			conn, address, err := dialRouter(ctx, &connection, options, args)
			if err != nil {
				return err
			}
			defer conn.Close()
			t.conn = conn
			if t.agent, err = conn.Open(ctx, address); err != nil {
				return err
			}
			if *backup != "" {
				return t.backup(ctx, *backup, *broker)
			}
			if err := t.loadMembers(ctx); err != nil {
				return err
			}
			switch {
			case *stop != "":
				return t.runOperation(ctx, "STOP", "This command will stop the member "+*stop, *stop, "STOPPED", "FAILED")
			case *stopAll:
				return t.stopAll(ctx)
			case *transfer != "":
				return t.runOperation(ctx, "TRANSFER", "", *transfer, "ACTIVE")
			case *remove != "":
				return t.runOperation(ctx, "REMOVE", "The member "+*remove+" will no longer count towards a majority", *remove, "", "REMOVED")
			case *add != "":
				return t.addMember(ctx, *add)
			case *revive:
				return t.recoverCluster(ctx)
			case *drop != "":
				return t.listOrDropConnections(ctx, func(*clusterMember) bool { return true }, *drop)
			case *all, *of != "":
				return t.listOrDropConnections(ctx, func(m *clusterMember) bool { return *all || m.id == *of }, "")
			}
			t.printStatus()
			return nil
		},
	}
}

// routerAddressHelp describes the router argument of the tools that follow qpid-cluster's syntax.
const routerAddressHelp = "router-addr is in the form: [username/password@] hostname | ip-address [:<port>]"

// dialRouter connects to the router given as the argument, or else by the connection options.
func dialRouter(ctx context.Context, connection *cli.Connection, options *pflag.FlagSet, args []string) (*client.Conn, string, error) {
	if len(args) > 1 {
		return nil, "", cli.UsageError("Unexpected arguments: " + strings.Join(args[1:], " "))
	}
	if len(args) == 1 {
		user, host, ok := strings.Cut(args[0], "@")
		address := args[0]
		if ok {
			address = strings.Replace(user, "/", ":", 1) + "@" + host
		}
		if err := options.Set("bus", address); err != nil {
			return nil, "", cli.UsageError(err.Error())
		}
	}
	return connection.Dial(ctx)
}

// loadMembers refreshes t.members from the router.
func (t *clusterTool) loadMembers(ctx context.Context) error {
	columns := []string{"name", "identity", "cluster", "status", "reason", "url", "router", "behind", "lastIndex", "protocolVersion"}
	table, err := t.agent.Query(ctx, config.LongName("brokerMember"), columns, 0)
	if err != nil {
		return err
	}
	t.members = nil
	for row := range table.All() {
		text := func(i int) string { s, _ := row[i].(string); return s }
		m := clusterMember{text(0), text(1), text(2), text(3), text(4), text(5), text(6), 0, 0, 0}
		m.behind, _ = row[7].(int64)
		m.lastIndex, _ = row[8].(int64)
		if i := table.Column("protocolVersion"); i >= 0 { // older routers do not have it
			m.version, _ = row[i].(int64)
		}
		t.members = append(t.members, m)
	}
	if len(t.members) == 0 {
		return client.Failf("ClusterError", "Clustering is not enabled: the router has no brokerCluster")
	}
	return nil
}

func (t *clusterTool) printStatus() {
	out := t.streams.Out
	clusters := map[string][]clusterMember{}
	var names []string
	for _, m := range t.members {
		if clusters[m.cluster] == nil {
			names = append(names, m.cluster)
		}
		clusters[m.cluster] = append(clusters[m.cluster], m)
	}
	for _, name := range names {
		status := "STALLED"
		for _, m := range clusters[name] {
			if m.status == "ACTIVE" {
				status = m.status
			}
		}
		fmt.Fprintf(out, "  Cluster Name: %s\n", name)
		fmt.Fprintf(out, "Cluster Status: %s\n", status)
		fmt.Fprintf(out, "  Cluster Size: %d\n", len(clusters[name]))
		oldest, newest := protocolVersions(clusters[name])
		if oldest != newest {
			fmt.Fprintf(out, "      Protocol: %d, until all members are upgraded to %d\n", oldest, newest)
		}
		head := "       Members: "
		for _, m := range clusters[name] {
			fmt.Fprintf(out, "%sID=%s URL=%s STATUS=%s", head, m.id, cmp.Or(m.url, "unknown"), m.status)
			if oldest != newest && m.version > 0 {
				fmt.Fprintf(out, " PROTOCOL=%d", m.version)
			}
			if m.behind > 0 {
				fmt.Fprintf(out, " BEHIND=%d", m.behind)
			}
			if m.reason != "" {
				fmt.Fprintf(out, " (%s)", m.reason)
			}
			fmt.Fprintln(out)
			head = "              : "
		}
	}
}

// protocolVersions returns the range of the members' versions, as far as they are known.
func protocolVersions(members []clusterMember) (oldest, newest int64) {
	for _, m := range members {
		if m.version > 0 {
			oldest, newest = min(cmp.Or(oldest, m.version), m.version), max(newest, m.version)
		}
	}
	return oldest, newest
}

// confirm prints a warning and reports whether the user wants to continue. It does not prompt with --force or without a warning.
func (t *clusterTool) confirm(warning string) bool {
	if t.force || warning == "" {
		return true
	}
	fmt.Fprintf(t.streams.Out, "Warning: %s. Are you sure? [N]: ", warning)
	if t.streams.Flush() != nil {
		return false
	}
	answer, _ := bufio.NewReader(t.streams.In).ReadString('\n')
	answer = strings.ToUpper(strings.TrimSpace(answer))
	return answer == "Y" || answer == "YES"
}

// findMember looks a member up by id or by identity. The identity is needed if the id occurs in several clusters.
func (t *clusterTool) findMember(id string) (found clusterMember, err error) {
	for _, m := range t.members {
		if m.id != id && m.identity != id {
			continue
		}
		if found.id != "" {
			return found, client.Failf("ClusterError", "%s is a member of several clusters: specify %s or %s", id, found.identity, m.identity)
		}
		found = m
	}
	if found.id == "" {
		return found, client.Failf("ClusterError", "No member with matching ID found: %s", id)
	}
	return found, nil
}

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
	if err != nil || table.Column("pendingOperations") < 0 { // an older router reports only the member's state
		return false, err
	}
	for row := range table.All() {
		if !strings.HasPrefix(identity, fmt.Sprint(row[table.Column("name")], "/")) {
			continue
		}
		if n, _ := row[table.Column("pendingOperations")].(int64); n > 0 {
			return true, nil
		}
		if i := table.Column("lastOperationError"); i >= 0 && row[i] != nil {
			return false, client.Failf("ClusterError", "%v", row[i])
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
		if identity = name + "/" + id; t.members[len(t.members)-1].cluster != name {
			return client.Failf("ClusterError", "The router is part of several clusters: specify one, as in %s", identity)
		}
	}
	if !t.confirm("The member " + id + " will move its current data to a backup directory and receive the queues of this cluster") {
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

// listOrDropConnections lists the clients of the wanted members' routers or, if drop is set, disconnects the client with that
// address. An unreachable router is an error, but the other routers are still queried.
func (t *clusterTool) listOrDropConnections(ctx context.Context, wanted func(*clusterMember) bool, drop string) (failed error) {
	found := false
	for _, m := range t.members {
		if !wanted(&m) || m.router == "" || m.status == "SILENT" {
			continue
		}
		agent, err := t.conn.Open(ctx, "_topo/0/"+m.router+"/$management")
		var table *client.Table
		if err == nil {
			table, err = agent.Query(ctx, config.LongName("connection"), []string{"host", "identity", "role", "dir"}, 0)
		}
		if err != nil {
			failed = client.Failf("ClusterError", "Cannot query the router %s of the member %s: %s", m.router, m.id, err)
			continue
		}
		if drop == "" {
			found = true
			fmt.Fprintf(t.streams.Out, "Clients on Member: ID=%s:\n", m.id)
		}
		for row := range table.All() {
			host, _ := row[0].(string)
			switch {
			case (row[2] != "normal" && row[2] != "broker") || row[3] != "in":
			case drop == "":
				fmt.Fprintf(t.streams.Out, "    %s\n", t.resolveHost(host))
			case host == drop || t.resolveHost(host) == drop:
				id, _ := row[1].(string)
				_, err := agent.Update(ctx, client.Selector{Type: config.LongName("connection"), Identity: id}, client.Map{{Key: "adminStatus", Value: "deleted"}})
				return err
			}
		}
	}
	switch {
	case found || failed != nil:
		return failed
	case drop != "":
		return client.Failf("ClusterError", "No client connection from %s found", drop)
	}
	return client.Failf("ClusterError", "No matching member found")
}

// resolveHost replaces the IP address in host:port with its host name, unless --numeric is set or the lookup fails.
func (t *clusterTool) resolveHost(address string) string {
	host, port, err := net.SplitHostPort(address)
	if t.numeric || err != nil {
		return address
	}
	names, err := net.LookupAddr(host)
	if err != nil || len(names) == 0 {
		return address
	}
	return net.JoinHostPort(strings.TrimSuffix(names[0], "."), port)
}
