package testbed

import (
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"testing"

	"qdrouter/tests/internal/client"
	"qdrouter/tests/internal/rig"
)

// A Router is the configuration of one router and, once started, its process. Its ports survive a restart.
type Router struct {
	T        testing.TB
	ID, Mode string
	Settings client.Attributes // of the router section
	Sections []string
	ports    []int // of all listeners
	Clients  int   // port of the normal listener
	Path     string
	Program  string // the qdrouterd that a process runs; "" = the one under test
	Process  Process

	// Of a simulated cluster member, as a time.Duration: how long a sync of its log takes, and by how much its clock is ahead.
	SyncTime, Skew atomic.Int64
}

// Interior configures an interior router.
func Interior(t testing.TB, id string, sections ...string) *Router {
	return NewRouter(t, id, "interior", sections)
}

// Edge configures an edge router.
func Edge(t testing.TB, id string, sections ...string) *Router {
	return NewRouter(t, id, "edge", sections)
}

// Standalone configures a standalone router with the id R.
func Standalone(t testing.TB, sections ...string) *Router {
	return NewRouter(t, "R", "standalone", sections)
}

// NewRouter configures a router with a listener for clients. [Start] runs it.
func NewRouter(t testing.TB, id, mode string, sections []string) *Router {
	r := &Router{T: t, ID: id, Mode: mode, Sections: slices.Clone(sections), Path: filepath.Join(t.TempDir(), "qdrouterd.conf")}
	r.Clients = r.Listen(client.Attributes{"name": "clients"})
	return r
}

// Listen adds a listener and returns its port.
func (r *Router) Listen(settings client.Attributes) int {
	port := PlatformOf(r.T).FreePort()
	all := client.Attributes{"host": "127.0.0.1", "port": port, "authenticatePeer": "no"}
	maps.Copy(all, settings)
	r.ports = append(r.ports, port)
	r.Sections = append(r.Sections, Section("listener", all))
	return port
}

// Role returns the role of the router's connections to an interior router.
func (r *Router) Role() string {
	if r.Mode == "edge" {
		return "edge"
	}
	return "inter-router"
}

// Join adds connectors to interior routers, and the matching listeners to these routers.
func (r *Router) Join(peers ...*Router) *Router {
	for _, peer := range peers {
		r.ConnectTo(peer.Listen(client.Attributes{"role": r.Role()}))
	}
	return r
}

// ConnectTo adds a connector to an interior router's port.
func (r *Router) ConnectTo(port int) {
	r.Sections = append(r.Sections, Section("connector", client.Attributes{"host": "127.0.0.1", "port": port, "role": r.Role()}))
}

// WriteConfig writes the router's configuration file.
func (r *Router) WriteConfig() {
	r.T.Helper()
	settings := client.Attributes{"id": r.ID, "mode": r.Mode}
	maps.Copy(settings, r.Settings)
	config := PlatformOf(r.T).routerSections(settings) + strings.Join(r.Sections, "")
	if err := os.WriteFile(r.Path, []byte(config), 0o600); err != nil {
		r.T.Fatal(err)
	}
}

// Start starts or restarts routers in order. Each one listens on all its ports before the next one starts.
func Start(routers ...*Router) {
	for _, r := range routers {
		r.T.Helper()
		r.WriteConfig()
		r.Process = PlatformOf(r.T).start(r)
	}
}

// AwaitLog waits until the router has logged a line that contains text.
func (r *Router) AwaitLog(text string) {
	r.T.Helper()
	rig.Eventually(r.T, client.Patience, func() bool { return strings.Contains(strings.Join(r.Process.Log(), "\n"), text) },
		func() string { return fmt.Sprintf("router %s has not logged %q", r.ID, text) })
}

// Reload makes the running router apply its changed sections.
func (r *Router) Reload() {
	r.T.Helper()
	r.WriteConfig()
	if err := r.Process.Reload(); err != nil {
		r.T.Fatal(err)
	}
}

// Connect returns a session on a new connection to the normal listener.
func (r *Router) Connect(t testing.TB) *client.Session {
	t.Helper()
	return client.Dial(t, r.Clients).Session()
}

// Agent connects to the management agent of the router.
func (r *Router) Agent(t testing.TB) *client.Agent {
	t.Helper()
	return r.Connect(t).Agent()
}

// Query returns the given attributes of all entities of a type.
func (r *Router) Query(t testing.TB, entityType string, names ...string) []client.Attributes {
	t.Helper()
	a := r.Agent(t)
	defer a.Requests.Conn.Cut()
	return a.Rows(entityType, names...)
}

// StateFile returns the path of a simulated router's state file.
func (r *Router) StateFile() string {
	path, _ := r.Process.(*SimProcess).StateFile()
	return path
}

// ReplaceSection replaces a section of the configuration. An empty replacement removes it.
func (r *Router) ReplaceSection(old, replacement string) {
	r.Sections[slices.Index(r.Sections, old)] = replacement
}

// ReloadWithFailure reloads a file of which a part cannot be applied, and waits for the reason.
func (r *Router) ReloadWithFailure(reason string) {
	r.T.Helper()
	r.WriteConfig()
	_ = r.Process.Reload() // The log has the reason.
	r.AwaitLog(reason)
}

// AddSection adds a section, and reloads the router.
func (r *Router) AddSection(text string) {
	r.T.Helper()
	r.Sections = append(r.Sections, text)
	r.Reload()
}

// RemoveSection removes a section, and reloads the router.
func (r *Router) RemoveSection(text string) {
	r.T.Helper()
	r.ReplaceSection(text, "")
	r.Reload()
}

// Drain drains the running router, and waits until it has stopped.
func (r *Router) Drain() {
	r.T.Helper()
	switch p := r.Process.(type) {
	case *SimProcess:
		p.Drain()
	case machineProcess:
		p.DrainBy(r.T, func() {
			a := r.Agent(r.T)
			defer a.Requests.Conn.Cut()
			a.Must("DRAIN", "router", r.ID, nil)
		})
	}
}
