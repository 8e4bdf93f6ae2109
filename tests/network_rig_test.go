package tests

import (
	"cmp"
	"context"
	"fmt"
	"net"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"qdrouter/config"
	"qdrouter/logging"
	"qdrouter/server"
	"qdrouter/tests/internal/rig"
)

// patience is the default deadline of a wait for something that must happen.
const patience = 60 * time.Second

// A network is a set of routers joined by connections that a test can cut. Each interior router has the listeners "clients" and
// "routers", and also "edges" if edge routers connect to it. A connector reaches the other router through a relay, which the test
// cuts and which follows a restarted router to its new port.
type network struct {
	t      testing.TB
	opts   netOptions
	nodes  map[string]*netNode
	ids    []string          // the interior routers, in topology order
	edges  []string          // the edge routers, in topology order
	relays map[string]*relay // by connection, as written in the topology
}

// netOptions configures the routers of a network.
type netOptions struct {
	processes   bool              // run each router as its own process instead of in this one
	edgesHere   bool              // run edge routers in this process even if processes is set
	alone       string            // run only this router as its own process
	patience    time.Duration     // time limit for the routers to discover each other; 0 for the default
	routerAttrs string            // attributes added to every router section
	clients     string            // attributes added to the sections of the listeners "clients"
	conf        string            // sections added to every file
	perRouter   map[string]string // sections added to one router's file, by router id
}

// netNode is one router of a network.
type netNode struct {
	id, conf    string
	edge        bool // it is an edge router
	servesEdges bool // edge routers connect to it
	proc        *rig.Router
	dir         string // identifies its state file across restarts

	mu    sync.Mutex
	addrs map[string]string // HOST:PORT by listener, nil while it is down
	halt  func()
	addr  func(listener string) net.Addr // nil if the router is its own process
}

// newNetwork starts a network and waits until all routers know each other. The topology lists connections, separated by spaces:
// "A-B" is a connector from A to B, "A-B:3" has cost 3, "A-B'" is a second connection between the same routers, and "E>A" connects
// the edge router E to A.
func newNetwork(t testing.TB, topology string, opts netOptions) *network {
	t.Helper()
	n := &network{t: t, opts: opts, nodes: map[string]*netNode{}, relays: map[string]*relay{}}
	connectors := map[string]string{}
	node := func(id string, edge bool) *netNode {
		if n.nodes[id] == nil {
			n.nodes[id] = &netNode{id: id}
			if edge {
				n.edges = append(n.edges, id)
			} else {
				n.ids = append(n.ids, id)
			}
		}
		return n.nodes[id]
	}
	for _, way := range strings.Fields(topology) {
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
		node(from, role == "edge").edge = role == "edge"
		target := node(to, false)
		target.servesEdges = target.servesEdges || role == "edge"
		r := newRelay(t, func() string { return target.addrOf(listener) })
		n.relays[name] = r
		host, port, _ := net.SplitHostPort(r.addr)
		if cost != "" {
			cost = "    cost: " + cost + "\n"
		}
		connectors[from] += fmt.Sprintf("connector {\n    name: %s\n    host: %s\n    port: %s\n    role: %s\n%s}\n", name, host, port, role, cost)
	}
	for id, node := range n.nodes {
		logs := ""
		if n.isProcess(node) {
			logs = "log {\n    module: DEFAULT\n    enable: notice+\n}\n"
		}
		mode, routers := "interior", rig.ListenerSection("routers", "inter-router")
		if node.servesEdges {
			routers += rig.ListenerSection("edges", "edge")
		}
		if node.edge {
			mode, routers = "edge", ""
		}
		node.conf = fmt.Sprintf(`router {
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
%s%s%s%s%s`, mode, id, opts.routerAttrs, opts.clients, routers, logs, opts.conf, opts.perRouter[id], connectors[id])
	}
	for _, id := range slices.Concat(n.ids, n.edges) {
		n.start(id)
	}
	n.waitRoutes(n.ids...)
	for _, id := range n.edges {
		n.waitUplink(id)
	}
	return n
}

// add starts another interior router, with connectors to the routers in to.
func (n *network) add(id, sections string, to ...string) {
	n.t.Helper()
	conf := fmt.Sprintf("router {\n    mode: interior\n    id: %s\n}\n", id) + rig.ListenerSection("clients", "normal") + rig.ListenerSection("routers", "inter-router")
	for _, other := range to {
		target := n.nodes[other]
		host, port, _ := net.SplitHostPort(newRelay(n.t, func() string { return target.addrOf("routers") }).addr)
		conf += fmt.Sprintf("connector {\n    host: %s\n    port: %s\n    role: inter-router\n}\n", host, port)
	}
	n.nodes[id], n.ids = &netNode{id: id, conf: conf + n.opts.conf + sections}, append(n.ids, id)
	n.start(id)
}

// waitUplink waits until an edge router has an active uplink, and returns the id of its interior router.
func (n *network) waitUplink(id string) (interior string) {
	n.t.Helper()
	rig.Eventually(n.t, patience, func() bool {
		for _, c := range n.query(id, "connection", "container", "role", "active") {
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
func (n *network) isProcess(d *netNode) bool {
	return (n.opts.processes && !(d.edge && n.opts.edgesHere)) || d.id == n.opts.alone
}

// start starts a router that is not running.
func (n *network) start(id string) {
	n.t.Helper()
	node := n.nodes[id]
	if node.dir == "" {
		node.dir = n.t.TempDir()
	}
	if n.isProcess(node) {
		r := rig.StartIn(n.t, node.dir, node.conf)
		addrs := map[string]string{"clients": r.Addr(n.t)}
		for _, name := range node.listeners() {
			addrs[name] = fmt.Sprintf("127.0.0.1:%d", r.Port(n.t, name))
		}
		node.set(addrs, r.Kill)
		node.proc = r
		return
	}
	cfg, err := config.Parse(id+".conf", config.FormatConf, []byte(node.conf))
	if err != nil {
		n.t.Fatal(err)
	}
	logs := logging.New()
	file := filepath.Join(n.t.TempDir(), "log")
	if err := logs.Configure(logging.Default, logging.Settings{OutputFile: &file}); err != nil {
		n.t.Fatal(err)
	}
	srv, err := server.New(cfg, server.Options{Version: rig.Version, Logs: logs, StateDir: node.dir})
	if err != nil {
		n.t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(context.Background())
	done := make(chan error, 1)
	go func() { done <- srv.Run(ctx) }()
	select {
	case <-srv.Ready():
	case err := <-done:
		n.t.Fatalf("router %s: %v", id, err)
	}
	var once sync.Once
	halt := func() {
		once.Do(func() {
			cancel()
			if err := <-done; err != nil {
				n.t.Errorf("router %s: %v", id, err)
			}
			logs.Close()
		})
	}
	n.t.Cleanup(halt)
	node.addr = srv.Addr
	addrs := map[string]string{"clients": srv.Addr("clients").String()}
	for _, name := range node.listeners() {
		addrs[name] = srv.Addr(name).String()
	}
	node.set(addrs, halt)
}

// stop stops a router: a separate process with SIGKILL, an in-process router gracefully.
func (n *network) stop(id string) {
	node := n.nodes[id]
	node.mu.Lock()
	halt := node.halt
	node.addrs, node.halt = nil, nil
	node.mu.Unlock()
	halt()
}

// listeners returns the names of the listeners for other routers.
func (d *netNode) listeners() (names []string) {
	if !d.edge {
		names = append(names, "routers")
	}
	if d.servesEdges {
		names = append(names, "edges")
	}
	return names
}

func (d *netNode) set(addrs map[string]string, halt func()) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.addrs, d.halt = addrs, halt
}

// addrOf returns a listener's address, or "" while the router is down.
func (d *netNode) addrOf(listener string) string {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.addrs[listener]
}

// url returns a router's URL for clients, or "" while it is down.
func (n *network) url(id string) string {
	if addr := n.nodes[id].addrOf("clients"); addr != "" {
		return "amqp://" + addr
	}
	return ""
}

// query sends a management query to the router id.
func (n *network) query(id, entityType string, attributes ...string) []map[string]any {
	n.t.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), patience)
	defer cancel()
	rows, err := rig.Query(ctx, n.url(id), "$management", entityType, attributes...)
	if err != nil {
		n.t.Fatalf("query %s of %s: %v", entityType, id, err)
	}
	return rows
}

// waitRoutes waits until each of the routers has a route to all the others and to no other router.
func (n *network) waitRoutes(ids ...string) {
	n.t.Helper()
	var seen map[string]any
	for _, id := range ids {
		rig.Eventually(n.t, cmp.Or(n.opts.patience, patience), func() bool {
			seen = map[string]any{}
			for _, row := range n.query(id, "router.node", "id", "nextHop", "routerLink", "cost") {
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

// waitAddress waits until a router counts the given numbers of local and remote destinations for an address.
func (n *network) waitAddress(id, address string, local, remote int64) {
	n.t.Helper()
	var l, r int64
	rig.Eventually(n.t, patience, func() bool {
		l, r = 0, 0
		for _, row := range n.query(id, "router.address", "name", "subscriberCount", "remoteCount") {
			if row["name"] == "M0"+address {
				l, r = rig.Number(row["subscriberCount"]), rig.Number(row["remoteCount"])
			}
		}
		return l == local && r == remote
	}, func() string {
		return fmt.Sprintf("router %s counts %d local and %d remote destinations of %s, want %d and %d", id, l, r, address, local, remote)
	})
}

// waitRemoteEverywhere waits until every router except id counts one remote router with consumers of address.
func (n *network) waitRemoteEverywhere(address, id string) {
	n.t.Helper()
	for _, other := range n.ids {
		if other != id {
			n.waitAddress(other, address, 0, 1)
		}
	}
}

// A relay is a TCP proxy that a test can cut, stall or make discard data.
type relay struct {
	addr   string
	target func() string
	ln     net.Listener

	mu      sync.Mutex
	conns   map[net.Conn]*atomic.Bool // true: discard the connection's data
	refused bool                      // new connections are refused
	stalled chan struct{}             // while not nil, no data is forwarded
	closed  bool
	done    sync.WaitGroup
}

func newRelay(t testing.TB, target func() string) *relay {
	t.Helper()
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	r := &relay{addr: ln.Addr().String(), target: target, ln: ln, conns: map[net.Conn]*atomic.Bool{}}
	r.done.Add(1)
	go r.accept()
	t.Cleanup(r.close)
	return r
}

func (r *relay) accept() {
	defer r.done.Done()
	for {
		in, err := r.ln.Accept()
		if err != nil {
			return
		}
		r.done.Add(1)
		go r.serve(in)
	}
}

func (r *relay) serve(in net.Conn) {
	defer r.done.Done()
	defer in.Close()
	var out net.Conn
	// The routers of a network start one after the other.
	for deadline := time.Now().Add(time.Second); out == nil; time.Sleep(10 * time.Millisecond) {
		if to := r.target(); to != "" {
			var err error
			if out, err = net.Dial("tcp", to); err == nil {
				break
			}
			out = nil
		}
		if time.Now().After(deadline) {
			return
		}
	}
	defer out.Close()
	lost := new(atomic.Bool)
	if !r.register(lost, in, out) {
		return
	}
	ended := make(chan struct{}, 2)
	pass := func(to, from net.Conn) {
		buf := make([]byte, 64<<10)
		for {
			k, err := from.Read(buf)
			r.mu.Lock()
			stalled := r.stalled
			r.mu.Unlock()
			if stalled != nil {
				<-stalled
			}
			if k > 0 && !lost.Load() {
				if _, err := to.Write(buf[:k]); err != nil {
					break
				}
			}
			if err != nil {
				break
			}
		}
		ended <- struct{}{}
	}
	go pass(out, in)
	go pass(in, out)
	<-ended
	in.Close()
	out.Close()
	<-ended
	r.mu.Lock()
	delete(r.conns, in)
	delete(r.conns, out)
	r.mu.Unlock()
}

func (r *relay) register(lost *atomic.Bool, conns ...net.Conn) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.closed || r.refused {
		return false
	}
	for _, c := range conns {
		r.conns[c] = lost
	}
	return true
}

// cut closes the current connections. New connections succeed.
func (r *relay) cut() {
	r.mu.Lock()
	defer r.mu.Unlock()
	for c := range r.conns {
		c.Close()
	}
	r.resumeLocked()
}

// blackhole keeps the current connections open, but discards their data in both directions. New connections are not affected.
func (r *relay) blackhole() {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, lost := range r.conns {
		lost.Store(true)
	}
}

// sever closes the current connections and refuses new ones until restore is called.
func (r *relay) sever() {
	r.mu.Lock()
	r.refused = true
	r.mu.Unlock()
	r.cut()
}

func (r *relay) restore() {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.refused = false
}

// stall stops forwarding data until the relay is cut.
func (r *relay) stall() {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.stalled == nil {
		r.stalled = make(chan struct{})
	}
}

func (r *relay) resumeLocked() {
	if r.stalled != nil {
		close(r.stalled)
		r.stalled = nil
	}
}

func (r *relay) close() {
	r.mu.Lock()
	r.closed = true
	r.mu.Unlock()
	r.ln.Close()
	r.cut()
	r.done.Wait()
}
