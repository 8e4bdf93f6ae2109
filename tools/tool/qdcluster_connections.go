package tool

import (
	"context"
	"fmt"
	"net"
	"strings"

	"qdrouter/config"
	"qdrouter/management/client"
)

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
