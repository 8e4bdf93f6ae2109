package tool

import (
	"bufio"
	"cmp"
	"context"
	"fmt"
	"strings"

	"github.com/spf13/pflag"

	"qdrouter/config"
	"qdrouter/management/client"
	"qdrouter/tools/cli"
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
		Groups:    []cli.Group{{Flags: flags}, {Title: "Connection Options", Intro: cli.ConnectionHelp, Flags: options}},
		Run: func(ctx context.Context, args []string, s cli.Streams) error {
			connection.Warnings = s.Err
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
		m.version, _ = row[9].(int64)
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
