// Package testnet builds networks of routers for the tests in tests/system, on real sockets and the real clock.
//
// [New] starts the routers of a topology, as processes or inside the test, and joins them through relays that a test can cut. The
// package also has the go-amqp clients, brokers and configuration sections that several of those test packages use.
package testnet

import (
	"cmp"
	"context"
	"fmt"
	"net"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"qdrouter/config"
	"qdrouter/logging"
	"qdrouter/server"
	"qdrouter/tests/internal/rig"
)

// Uplinks returns the number of an edge router's connections to interior routers.
func (n *Network) Uplinks(id string) (k int) {
	for _, c := range n.Query(id, "connection", "role") {
		if c["role"] == "edge" {
			k++
		}
	}
	return k
}

// A Network is a set of routers joined by connections that a test can cut. Each interior router has the listeners "clients" and
// "routers", and also "edges" if edge routers connect to it. A connector reaches the other router through a relay, which the test
// cuts and which follows a restarted router to its new port.
type Network struct {
	T      testing.TB
	opts   Options
	Nodes  map[string]*Node
	IDs    []string          // the interior routers, in topology order
	Edges  []string          // the edge routers, in topology order
	Relays map[string]*Relay // by connection, as written in the topology
}

// Options configures the routers of a network.
type Options struct {
	Processes   bool              // run each router as its own process instead of in this one
	EdgesHere   bool              // run edge routers in this process even if Processes is set
	Alone       string            // run only this router as its own process
	Patience    time.Duration     // time limit for the routers to discover each other; 0 for the default
	RouterAttrs string            // attributes added to every router section
	Clients     string            // attributes added to the sections of the listeners "clients"
	Conf        string            // sections added to every file
	PerRouter   map[string]string // sections added to one router's file, by router id
}

// Node is one router of a network.
type Node struct {
	ID, Conf    string
	Edge        bool // it is an edge router
	servesEdges bool // edge routers connect to it
	Proc        *rig.Router
	dir         string // identifies its state file across restarts

	mu    sync.Mutex
	Addrs map[string]string // HOST:PORT by listener, nil while it is down
	halt  func()
	Addr  func(listener string) net.Addr // nil if the router is its own process
}

// New starts a network and waits until all routers know each other. The topology lists connections, separated by spaces:
// "A-B" is a connector from A to B, "A-B:3" has cost 3, "A-B'" is a second connection between the same routers, and "E>A" connects
// the edge router E to A.
func New(t testing.TB, topology string, opts Options) *Network {
	t.Helper()
	n := &Network{T: t, opts: opts, Nodes: map[string]*Node{}, Relays: map[string]*Relay{}}
	connectors := map[string]string{}
	node := func(id string, edge bool) *Node {
		if n.Nodes[id] == nil {
			n.Nodes[id] = &Node{ID: id}
			if edge {
				n.Edges = append(n.Edges, id)
			} else {
				n.IDs = append(n.IDs, id)
			}
		}
		return n.Nodes[id]
	}
	for way := range strings.FieldsSeq(topology) {
		name, cost, _ := strings.Cut(way, ":")
		from, to, ok := strings.Cut(strings.TrimRight(name, "'"), "-")
		role, listener := "inter-router", "routers"
		if !ok {
			from, to, ok = strings.Cut(strings.TrimRight(name, "'"), ">")
			role, listener = "edge", "edges"
		}
		if !ok {
			t.Fatalf("connection %q", way)
		}
		node(from, role == "edge").Edge = role == "edge"
		target := node(to, false)
		target.servesEdges = target.servesEdges || role == "edge"
		r := NewRelay(t, func() string { return target.AddrOf(listener) })
		n.Relays[name] = r
		host, port, _ := net.SplitHostPort(r.Addr)
		if cost != "" {
			cost = "    cost: " + cost + "\n"
		}
		connectors[from] += fmt.Sprintf("connector {\n    name: %s\n    host: %s\n    port: %s\n    role: %s\n%s}\n", name, host, port, role, cost)
	}
	for id, node := range n.Nodes {
		logs := ""
		if n.isProcess(node) {
			logs = "log {\n    module: DEFAULT\n    enable: notice+\n}\n"
		}
		mode, routers := "interior", rig.ListenerSection("routers", "inter-router")
		if node.servesEdges {
			routers += rig.ListenerSection("edges", "edge")
		}
		if node.Edge {
			mode, routers = "edge", ""
		}
		node.Conf = fmt.Sprintf(`router {
    mode: %s
    id: %s
%s
}
listener {
    name: clients
    host: 127.0.0.1
    port: 0
    authenticatePeer: no
    saslMechanisms: ANONYMOUS
%s
}
%s%s%s%s%s`, mode, id, opts.RouterAttrs, opts.Clients, routers, logs, opts.Conf, opts.PerRouter[id], connectors[id])
	}
	for _, id := range slices.Concat(n.IDs, n.Edges) {
		n.Start(id)
	}
	n.WaitRoutes(n.IDs...)
	for _, id := range n.Edges {
		n.WaitUplink(id)
	}
	return n
}

// Add starts another interior router, with connectors to the routers in to.
func (n *Network) Add(id, sections string, to ...string) {
	n.T.Helper()
	conf := fmt.Sprintf("router {\n    mode: interior\n    id: %s\n}\n", id) + rig.ListenerSection("clients", "normal") + rig.ListenerSection("routers", "inter-router")
	for _, other := range to {
		target := n.Nodes[other]
		host, port, _ := net.SplitHostPort(NewRelay(n.T, func() string { return target.AddrOf("routers") }).Addr)
		conf += fmt.Sprintf("connector {\n    host: %s\n    port: %s\n    role: inter-router\n}\n", host, port)
	}
	n.Nodes[id], n.IDs = &Node{ID: id, Conf: conf + n.opts.Conf + sections}, append(n.IDs, id)
	n.Start(id)
}

// WaitUplink waits until an edge router has an active uplink, and returns the id of its interior router.
func (n *Network) WaitUplink(id string) (interior string) {
	n.T.Helper()
	rig.Eventually(n.T, Patience, func() bool {
		for _, c := range n.Query(id, "connection", "container", "role", "active") {
			if c["role"] == "edge" && c["active"] == true {
				interior = fmt.Sprint(c["container"])
				return true
			}
		}
		return false
	}, func() string { return fmt.Sprintf("edge router %s has no active connection", id) })
	return interior
}

// isProcess reports whether a router runs as its own process.
func (n *Network) isProcess(d *Node) bool {
	return (n.opts.Processes && !(d.Edge && n.opts.EdgesHere)) || d.ID == n.opts.Alone
}

// Start starts a router that is not running.
func (n *Network) Start(id string) {
	n.T.Helper()
	node := n.Nodes[id]
	if node.dir == "" {
		node.dir = n.T.TempDir()
	}
	if n.isProcess(node) {
		r := rig.StartIn(n.T, node.dir, node.Conf)
		addrs := map[string]string{"clients": r.Addr(n.T)}
		for _, name := range node.listeners() {
			addrs[name] = fmt.Sprintf("127.0.0.1:%d", r.Port(n.T, name))
		}
		node.set(addrs, r.Kill)
		node.Proc = r
		return
	}
	cfg, err := config.Parse(id+".conf", config.FormatConf, []byte(node.Conf))
	if err != nil {
		n.T.Fatal(err)
	}
	logs := logging.New()
	file := filepath.Join(n.T.TempDir(), "log")
	if err := logs.Configure(logging.Default, logging.Settings{OutputFile: &file}); err != nil {
		n.T.Fatal(err)
	}
	srv, err := server.New(cfg, server.Options{Version: rig.Version, Logs: logs, StateDir: node.dir})
	if err != nil {
		n.T.Fatal(err)
	}
	ctx, cancel := context.WithCancel(context.Background())
	done := make(chan error, 1)
	go func() { done <- srv.Run(ctx) }()
	select {
	case <-srv.Ready():
	case err := <-done:
		n.T.Fatalf("router %s: %v", id, err)
	}
	var once sync.Once
	halt := func() {
		once.Do(func() {
			cancel()
			if err := <-done; err != nil {
				n.T.Errorf("router %s: %v", id, err)
			}
			logs.Close()
		})
	}
	n.T.Cleanup(halt)
	node.Addr = srv.Addr
	addrs := map[string]string{"clients": srv.Addr("clients").String()}
	for _, name := range node.listeners() {
		addrs[name] = srv.Addr(name).String()
	}
	node.set(addrs, halt)
}

// Stop stops a router: a separate process with SIGKILL, an in-process router gracefully.
func (n *Network) Stop(id string) {
	node := n.Nodes[id]
	node.mu.Lock()
	halt := node.halt
	node.Addrs, node.halt = nil, nil
	node.mu.Unlock()
	halt()
}

// listeners returns the names of the listeners for other routers.
func (d *Node) listeners() (names []string) {
	if !d.Edge {
		names = append(names, "routers")
	}
	if d.servesEdges {
		names = append(names, "edges")
	}
	return names
}

func (d *Node) set(addrs map[string]string, halt func()) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.Addrs, d.halt = addrs, halt
}

// AddrOf returns a listener's address, or "" while the router is down.
func (d *Node) AddrOf(listener string) string {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.Addrs[listener]
}

// URL returns a router's URL for clients, or "" while it is down.
func (n *Network) URL(id string) string {
	if addr := n.Nodes[id].AddrOf("clients"); addr != "" {
		return "amqp://" + addr
	}
	return ""
}

// Query sends a management query to the router id.
func (n *Network) Query(id, entityType string, attributes ...string) []map[string]any {
	n.T.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), Patience)
	defer cancel()
	rows, err := rig.Query(ctx, n.URL(id), "$management", entityType, attributes...)
	if err != nil {
		n.T.Fatalf("query %s of %s: %v", entityType, id, err)
	}
	return rows
}

// WaitRoutes waits until each of the routers has a route to all the others and to no other router.
func (n *Network) WaitRoutes(ids ...string) {
	n.T.Helper()
	var seen map[string]any
	for _, id := range ids {
		rig.Eventually(n.T, cmp.Or(n.opts.Patience, Patience), func() bool {
			seen = map[string]any{}
			for _, row := range n.Query(id, "router.node", "id", "nextHop", "routerLink", "cost") {
				if row["nextHop"] != nil || row["routerLink"] != nil {
					seen[fmt.Sprint(row["id"])] = row["cost"]
				}
			}
			if len(seen) != len(ids) {
				return false
			}
			for _, other := range ids {
				if other != id && rig.Number(seen[other]) == 0 {
					return false
				}
			}
			return true
		}, func() string { return fmt.Sprintf("router %s knows ways to %v, want %v", id, seen, ids) })
	}
}

// WaitAddress waits until a router counts the given numbers of local and remote destinations for an address.
func (n *Network) WaitAddress(id, address string, local, remote int64) {
	n.T.Helper()
	var l, r int64
	rig.Eventually(n.T, Patience, func() bool {
		l, r = 0, 0
		for _, row := range n.Query(id, "router.address", "name", "subscriberCount", "remoteCount") {
			if row["name"] == "M0"+address {
				l, r = rig.Number(row["subscriberCount"]), rig.Number(row["remoteCount"])
			}
		}
		return l == local && r == remote
	}, func() string {
		return fmt.Sprintf("router %s counts %d local and %d remote destinations of %s, want %d and %d", id, l, r, address, local, remote)
	})
}

// WaitRemoteEverywhere waits until every router except id counts one remote router with consumers of address.
func (n *Network) WaitRemoteEverywhere(address, id string) {
	n.T.Helper()
	for _, other := range n.IDs {
		if other != id {
			n.WaitAddress(other, address, 0, 1)
		}
	}
}
