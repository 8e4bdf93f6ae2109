package queues

import (
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"qdrouter/amqp"
	"qdrouter/tests/internal/rig"
)

// A router is the configuration of one router and, once started, its process. Its ports survive a restart.
type router struct {
	t        testing.TB
	id, mode string
	settings attributes // of the router section
	sections []string
	ports    []int // of all listeners
	clients  int   // port of the normal listener
	path     string
	process  process
}

// section returns a section of a configuration file.
func section(kind string, values attributes) string {
	var b strings.Builder
	fmt.Fprintf(&b, "%s {\n", kind)
	for _, key := range slices.Sorted(maps.Keys(values)) {
		fmt.Fprintf(&b, "    %s: %v\n", key, values[key])
	}
	return b.String() + "}\n"
}

// queueSection returns the section of a queue with default settings.
func queueSection(name string) string { return section("queue", attributes{"name": name}) }

// storeSection returns the section of a broker that stores its queues on disk.
func storeSection(t testing.TB) string {
	return section("broker", attributes{"name": "broker", "dataDir": t.TempDir()})
}

func interior(t testing.TB, id string, sections ...string) *router {
	return newRouter(t, id, "interior", sections)
}

func edge(t testing.TB, id string, sections ...string) *router {
	return newRouter(t, id, "edge", sections)
}

func standalone(t testing.TB, sections ...string) *router {
	return newRouter(t, "R", "standalone", sections)
}

func newRouter(t testing.TB, id, mode string, sections []string) *router {
	r := &router{t: t, id: id, mode: mode, sections: slices.Clone(sections), path: filepath.Join(t.TempDir(), "qdrouterd.conf")}
	r.clients = r.listen(attributes{"name": "clients"})
	return r
}

// listen adds a listener and returns its port.
func (r *router) listen(settings attributes) int {
	port := platformOf(r.t).freePort()
	all := attributes{"host": "127.0.0.1", "port": port, "authenticatePeer": "no"}
	maps.Copy(all, settings)
	r.ports = append(r.ports, port)
	r.sections = append(r.sections, section("listener", all))
	return port
}

// role returns the role of the router's connections to an interior router.
func (r *router) role() string {
	if r.mode == "edge" {
		return "edge"
	}
	return "inter-router"
}

// join adds connectors to interior routers, and the matching listeners to these routers.
func (r *router) join(peers ...*router) *router {
	for _, peer := range peers {
		r.connectTo(peer.listen(attributes{"role": r.role()}))
	}
	return r
}

func (r *router) connectTo(port int) {
	r.sections = append(r.sections, section("connector", attributes{"host": "127.0.0.1", "port": port, "role": r.role()}))
}

func (r *router) writeConfig() {
	r.t.Helper()
	settings := attributes{"id": r.id, "mode": r.mode}
	maps.Copy(settings, r.settings)
	config := platformOf(r.t).routerSections(settings) + strings.Join(r.sections, "")
	if err := os.WriteFile(r.path, []byte(config), 0o600); err != nil {
		r.t.Fatal(err)
	}
}

// start starts or restarts routers in order. Each one listens on all its ports before the next one starts.
func start(routers ...*router) {
	for _, r := range routers {
		r.t.Helper()
		r.writeConfig()
		r.process = platformOf(r.t).start(r)
	}
}

// awaitLog waits until the router has logged a line that contains text.
func (r *router) awaitLog(text string) {
	r.t.Helper()
	rig.Eventually(r.t, patience, func() bool { return strings.Contains(strings.Join(r.process.Log(), "\n"), text) },
		func() string { return fmt.Sprintf("router %s has not logged %q", r.id, text) })
}

// reload makes the running router apply its changed sections.
func (r *router) reload() {
	r.t.Helper()
	r.writeConfig()
	if err := r.process.reload(); err != nil {
		r.t.Fatal(err)
	}
}

// connect returns a session on a new connection to the normal listener.
func (r *router) connect(t testing.TB) *session {
	t.Helper()
	return dial(t, r.clients).session()
}

// awaitTopic waits until clients at a port can publish to a topic.
func awaitTopic(t testing.TB, port int, address string) {
	t.Helper()
	s := dial(t, port).session()
	s.sender(anonymous, address).putWithRetry(text("probe"))
	s.conn.close()
}

// awaitQueue waits until clients at a port can reach an empty queue, and leaves the queue empty.
func awaitQueue(t testing.TB, port int, address string) {
	t.Helper()
	s := dial(t, port).session()
	s.sender(anonymous, address).putWithRetry(text("probe"))
	r := s.receiver(address, withReceiverSettleMode(amqp.RcvSettleModeSecond))
	d := r.fetch("probe")
	d.update(amqp.StateAccepted)
	d.awaitSettlement()
	s.conn.close()
}
