package testbed

import (
	"context"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	management "qdrouter/management/client"
	"qdrouter/security/routerkey"
	"qdrouter/tests/internal/client"
	"qdrouter/tests/internal/rig"
	"qdrouter/tools/apply"
	"qdrouter/tools/report"
)

// This file has simulated fleets, whose hubs admit the sites of a roster (CFG 2.9).

// A Fleet is some hubs, and the shared file that its operator edits.
type Fleet struct {
	T    *Simulation
	Hubs []*Router
	// KeyFile has the key that the hubs present, and Key is its fingerprint.
	KeyFile, Key string

	// The parts of the shared file.
	Addresses []string          // ID=HOST:PORT of each hub
	Keys      []string          // of the hubs
	Entries   map[string]string // the attributes of each site, apart from its name
	Sections  []string
}

// ShopSections are the sections of a chain of shops, which forward their sales to the hubs and get their prices from there.
var ShopSections = []string{
	"siteGroup { name: shops; sends: sales, stock }",
	"queue { name: sales; routers: hubs }",
	"topic { name: prices; slowSubscriberPolicy: block; routers: hubs }",
	"subscription { name: prices::${site}; forwardTo: ${site}.prices; forEach: shops; routers: hubs }",
	"queue { name: ${router}.sales; forwardTo: sales; routers: shops }",
	"queue { name: ${router}.prices; routers: shops }",
}

// NewKey makes a router's key, and returns its file and its fingerprint.
func (t *Simulation) NewKey() (file, fingerprint string) {
	t.Helper()
	file = filepath.Join(t.TempDir(), "router.key")
	err := routerkey.Create(file)
	if err == nil {
		fingerprint, err = routerkey.FingerprintOf(file)
	}
	if err != nil {
		t.Fatal(err)
	}
	return file, fingerprint
}

// NewFleet configures the hubs hub1, hub2 and so on, with [ShopSections]. They connect to each other with their key.
// Three form a cluster. Of two, only the first has the queues.
func NewFleet(t *Simulation, hubs int) *Fleet {
	f := &Fleet{T: t, Entries: map[string]string{}, Sections: slices.Clone(ShopSections)}
	f.KeyFile, f.Key = t.NewKey()
	f.Keys = []string{f.Key}
	var linkPorts []int
	for i := range hubs {
		hub, port := Interior(t, fmt.Sprint("hub", i+1)), t.FreePort()
		hub.Sections = append(hub.Sections, f.HubSection(port))
		for _, other := range linkPorts {
			hub.ConnectTo(other)
		}
		linkPorts = append(linkPorts, t.FreePort())
		hub.Sections = append(hub.Sections, Section("listener", client.Attributes{"host": "127.0.0.1", "port": linkPorts[i], "role": "inter-router"}))
		f.Hubs, f.Addresses = append(f.Hubs, hub), append(f.Addresses, fmt.Sprintf("%s=127.0.0.1:%d", hub.ID, port))
	}
	if hubs == 3 {
		FormCluster(f.Hubs, nil)
		return f
	}
	for _, hub := range f.Hubs {
		hub.Sections = append(hub.Sections, StoreSection(t))
	}
	for i, s := range f.Sections {
		if hubs == 2 {
			f.Sections[i] = strings.Replace(s, "routers: hubs", "routers: hub1", 1)
		}
	}
	return f
}

// HubSection returns the roster section of a hub that listens for sites on a port.
func (f *Fleet) HubSection(port int) string {
	return Section("roster", client.Attributes{"keyFile": f.KeyFile, "host": "127.0.0.1", "port": port})
}

// SiteSection returns the roster section of a site that joins at the first hub.
func (f *Fleet) SiteSection(keyFile string) string {
	_, address, _ := strings.Cut(f.Addresses[0], "=")
	return Section("roster", client.Attributes{"keyFile": keyFile, "hubs": address, "hubKey": f.Key})
}

// A Site is the router of a site, with its key.
type Site struct {
	*Router
	KeyFile, Key string
	// Roster is the roster section of its own file.
	Roster string
}

// Join configures a site with a new key, and puts its line for the group shops into the shared file.
func (f *Fleet) Join(id string) *Site {
	s := &Site{}
	s.KeyFile, s.Key = f.T.NewKey()
	s.Roster = f.SiteSection(s.KeyFile)
	s.Router = Edge(f.T, id, StoreSection(f.T), s.Roster)
	f.Entries[id] = "key: " + s.Key + "; group: shops"
	return s
}

// StartWith starts the hubs and a new site for each id, and applies the shared file.
func (f *Fleet) StartWith(ids ...string) (sites []*Site) {
	f.T.Helper()
	Start(f.Hubs...)
	for _, id := range ids {
		sites = append(sites, f.Join(id))
		Start(sites[len(sites)-1].Router)
	}
	f.MustApply(f.Hubs[0], apply.Options{All: true})
	return sites
}

// Replace replaces the first occurrence of a text in the sections of the shared file.
func (f *Fleet) Replace(old, replacement string) {
	f.T.Helper()
	i := slices.IndexFunc(f.Sections, func(s string) bool { return strings.Contains(s, old) })
	if i < 0 {
		f.T.Fatalf("no section has %q", old)
	}
	f.Sections[i] = strings.Replace(f.Sections[i], old, replacement, 1)
}

// Text returns the shared file.
func (f *Fleet) Text() string {
	lines := append([]string{fmt.Sprintf("hubs { key: %s; addresses: %s }", strings.Join(f.Keys, ", "), strings.Join(f.Addresses, ", "))}, f.Sections...)
	var sites []string
	for name, attributes := range f.Entries {
		sites = append(sites, fmt.Sprintf("site { name: %s; %s }", name, attributes))
	}
	slices.Sort(sites)
	return strings.Join(append(lines, sites...), "\n") + "\n"
}

// Operate calls a tool's function with a new connection to a router.
func (t *Simulation) Operate(at *Router, tool func(context.Context, report.Open) error) error {
	conn, err := management.Dial(t.Context(), management.Options{Timeout: 5 * time.Second, Connect: func(ctx context.Context) (net.Conn, error) {
		return t.Network.Host(ClientHost).Dial(ctx, fmt.Sprint("127.0.0.1:", at.Clients))
	}})
	if err != nil {
		return err
	}
	defer conn.Close()
	return tool(t.Context(), conn.Open)
}

// Apply runs qdmanage apply at a router, and returns its output. Unless o says otherwise, it confirms the plan and waits for a minute.
func (f *Fleet) Apply(at *Router, o apply.Options) (string, error) {
	o.Path, o.Data, o.Flush, o.Report = "network.conf", []byte(f.Text()), func() error { return nil }, report.Options{Now: time.Now, Concurrent: true}
	if o.Confirm == nil {
		o.Confirm = func() (bool, error) { return true, nil }
	}
	if o.Timeout == 0 {
		o.Timeout = time.Minute
	}
	var out strings.Builder
	err := f.T.Operate(at, func(ctx context.Context, open report.Open) error { return apply.Run(ctx, open, "$management", o, &out) })
	return out.String(), err
}

// MustApply is Apply for a file that must come into force. The output must have the phrases.
func (f *Fleet) MustApply(at *Router, o apply.Options, phrases ...string) string {
	f.T.Helper()
	out, err := f.Apply(at, o)
	if err != nil || slices.ContainsFunc(phrases, func(phrase string) bool { return !strings.Contains(out, phrase) }) {
		f.T.Fatalf("apply: error %v, and the output\n%s\nwant no error, and %q", err, out, phrases)
	}
	return out
}

// ExpectFailedApply is Apply for a file that must not come into force everywhere. The output must have the phrases.
func (f *Fleet) ExpectFailedApply(at *Router, o apply.Options, phrases ...string) {
	f.T.Helper()
	out, err := f.Apply(at, o)
	if err != apply.ErrFailed || slices.ContainsFunc(phrases, func(phrase string) bool { return !strings.Contains(out, phrase) }) {
		f.T.Fatalf("apply: error %v, and the output\n%s\nwant a failure, and %q", err, out, phrases)
	}
}

// Uplinks returns the number of a hub's connections from the edge router with this id.
func (r *Router) Uplinks(id string) (n int) {
	for _, c := range r.Query(r.T, "connection", "role", "container") {
		if c["role"] == "edge" && c["container"] == id {
			n++
		}
	}
	return n
}

// AwaitUplinks waits until a hub has this number of connections from the edge router with this id.
func (r *Router) AwaitUplinks(id string, want int) {
	r.T.Helper()
	rig.Eventually(r.T, 2*time.Minute, func() bool { time.Sleep(100 * time.Millisecond); return r.Uplinks(id) == want },
		func() string {
			return fmt.Sprintf("router %s has %d uplinks of %s, want %d", r.ID, r.Uplinks(id), id, want)
		})
}

// LoseDisk kills a simulated router, and deletes its stores and state.
func (r *Router) LoseDisk() {
	r.T.Helper()
	r.Process.Kill()
	if err := os.RemoveAll(r.Process.(*SimProcess).Data); err != nil {
		r.T.Fatal(err)
	}
}
