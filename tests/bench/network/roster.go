package main

import (
	"context"
	"crypto/sha256"
	"encoding/base64"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"qdrouter/tools/join"
)

// This file has the scenarios in which the shared file lists the sites, and qdmanage apply changes it.

// rosterRuns is how often a scenario repeats its measurement.
const rosterRuns = 3

// measurePlan times a dry run of a change to every site's queue.
func measurePlan() {
	r := startRoster(1, scaled(10_000), 0, 0)
	defer r.stop()
	r.queueLimit++
	var times []time.Duration
	for range rosterRuns {
		times = append(times, r.apply("changes  queue ${router}.sales", "--dry-run"))
	}
	fmt.Printf("plan: %d listed sites: %s (target 2 s)\n", len(r.entries), spread(times))
}

// measureAdmission times the apply that adds one site at a cluster, and counts the connected sites that get a text because of it.
func measureAdmission() {
	r := startRoster(3, scaled(10_000), scaled(20), 0)
	defer r.stop()
	listed, before := len(r.entries), r.digests()
	var times []time.Duration
	moved := r.uplinks.during(func() {
		for range rosterRuns {
			times = append(times, r.apply("admits   "+r.list(false), "--yes"))
			r.awaitQuiet()
		}
	})
	updated := 0
	for i, digest := range r.digests() {
		if digest != before[i] {
			updated++
		}
	}
	fmt.Printf("admit: one site among %d at a cluster of three, with the gate: %s (target 2 s); %d of %d connected sites get a new text (target 0); "+
		"%d bytes an uplink, with heartbeats\n", listed, spread(times), updated, len(before), moved/rosterRuns/int64(len(before)))
}

// measureApply times a change to every site's queue, until the gate has seen it in force.
func measureApply() {
	const trip = 80 * time.Millisecond
	sites := scaled(1000)
	r := startRoster(1, sites, sites, trip)
	defer r.stop()
	var times []time.Duration
	moved := r.uplinks.during(func() {
		for range rosterRuns {
			r.queueLimit++
			times = append(times, r.apply(fmt.Sprintf("%d of %[1]d sites", sites), "--yes", "--all"))
			r.awaitQuiet()
		}
	})
	fmt.Printf("apply: a change is in force at %d sites at %v, with the gate: %s (target 10 s); %d bytes a site, with heartbeats\n",
		sites, trip, spread(times), moved/rosterRuns/int64(sites))
}

func spread(times []time.Duration) string {
	return fmt.Sprintf("median %.1f s, longest %.1f s", median(times).Seconds(), slices.Max(times).Seconds())
}

// A rosterFleet is a fleet whose hubs admit the sites of a roster. The tools connect to the first hub, and only its uplinks pass
// through the proxy.
type rosterFleet struct {
	*fleet
	hubs []*exec.Cmd
	// sitesState has the sites' copies of their texts, which the gate requires. It is in memory, because one disk cannot do the
	// writes of a thousand.
	sitesState string

	// The parts of the shared file.
	hubsKey    string
	addresses  []string // ID=HOST:PORT of each hub
	entries    []string
	queueLimit int
}

// startRoster returns a quiet fleet whose shared file is in force. The first of the listed sites are connected. Several hubs form a
// cluster. The caller defers stop.
func startRoster(hubs, listed, connected int, trip time.Duration) *rosterFleet {
	r := &rosterFleet{fleet: newFleet(trip), queueLimit: 1000}
	started := false
	defer func() {
		if !started {
			r.stop()
		}
	}()
	r.sitesState = must(os.MkdirTemp("/dev/shm", "network"))
	r.hubsKey = must(join.NewKey(r.keyFile("hubs"), io.Discard))
	r.startHubs(hubs)
	for i := range listed {
		r.list(i < connected)
	}
	first := r.apply(fmt.Sprintf("%d of %[1]d hub", hubs), "--yes")
	for i := range connected {
		id, address := siteID(i), freeAddress()
		r.followers = append(r.followers, r.run(r.configure(id, []string{"stateDir: " + filepath.Join(r.sitesState, id)}, section("listener", endpoint(address)...),
			section("roster", "keyFile: "+r.keyFile(id), "hubs: "+r.uplinks.Addr().String(), "hubKey: "+r.hubsKey))))
		r.sites = append(r.sites, address)
	}
	if connected > 0 {
		await("the shared file at every site", func() bool { return !slices.Contains(r.digests(), "") })
		r.awaitSites()
		r.awaitQuiet()
	}
	fmt.Printf("roster: the first file, with %d sites, is in force at a hub of %d in %.1f s\n", listed, hubs, first.Seconds())
	started = true
	return r
}

func (r *rosterFleet) startHubs(n int) {
	var members []string
	for i := range n {
		members = append(members, fmt.Sprintf("Hub%d=%s", i+1, hubAddress(i, freeAddress())))
	}
	_, routerPort, _ := strings.Cut(freeAddress(), ":")
	for i := range n {
		id, clients, edges := fmt.Sprint("Hub", i+1), hubAddress(i, r.clients), hubAddress(i, r.edges)
		sections := []string{section("router", "id: "+id, "stateDir: "+filepath.Join(r.dir, id)), section("broker", "dataDir: "+filepath.Join(r.dir, id, "queues")),
			section("log", "module: DEFAULT", "enable: error+"), section("listener", endpoint(clients)...),
			section("roster", append(endpoint(edges), "keyFile: "+r.keyFile("hubs"))...)}
		if n > 1 {
			sections = append(sections, section("brokerCluster", "members: "+strings.Join(members, ", "), "routerPort: "+routerPort))
		}
		file := filepath.Join(r.dir, id+".conf")
		check(os.WriteFile(file, []byte(strings.Join(sections, "")), 0o600))
		hub := exec.Command(filepath.Join(*programs, "qdrouterd"), "-c", file)
		hub.Stderr = os.Stderr
		check(hub.Start())
		if i == 0 {
			edges = r.uplinks.Addr().String()
		}
		r.hubs, r.addresses = append(r.hubs, hub), append(r.addresses, id+"="+edges)
	}
	await("the hubs", func() bool {
		text, err := r.tool("qdmanage", "query", "--type", "brokerMember", "status")
		return err == nil && strings.Count(string(text), "READY") == n-1
	})
}

// hubAddress moves an address to the host of a hub, because the members of a cluster have the same routerPort.
func hubAddress(hub int, address string) string {
	return strings.Replace(address, "127.0.0.1", fmt.Sprint("127.0.0.", hub+1), 1)
}

func (r *rosterFleet) stop() {
	for _, hub := range r.hubs {
		_ = hub.Process.Kill() // it may have ended by itself
		_ = hub.Wait()         // the error is the signal
	}
	r.fleet.stop()
	os.RemoveAll(r.sitesState)
}

func siteID(n int) string { return fmt.Sprint("shop", n) }

func (r *rosterFleet) keyFile(id string) string { return filepath.Join(r.dir, id+".key") }

// list adds a site to the shared file, and returns its id. A site that will not connect needs only a fingerprint.
func (r *rosterFleet) list(connects bool) string {
	id := siteID(len(r.entries))
	sum := sha256.Sum256([]byte(id))
	key := "SHA256:" + base64.RawStdEncoding.EncodeToString(sum[:])
	if connects {
		key = must(join.NewKey(r.keyFile(id), io.Discard))
	}
	r.entries = append(r.entries, fmt.Sprintf("site { name: %s; key: %s; group: shops }\n", id, key))
	return id
}

// apply writes the shared file, and times qdmanage apply, whose output must have a phrase.
func (r *rosterFleet) apply(phrase string, options ...string) time.Duration {
	file := filepath.Join(r.dir, "network.conf")
	check(os.WriteFile(file, fmt.Appendf(nil, `hubs { key: %s; addresses: %s }
siteGroup { name: shops; sends: sales }
queue { name: sales; routers: hubs }
topic { name: prices; lastValueKey: article; routers: hubs }
subscription { name: prices::${site}; forwardTo: ${site}.prices; forEach: shops; routers: hubs }
queue { name: ${router}.sales; forwardTo: sales; maxCount: %d; durable: no; routers: shops }
topic { name: ${router}.prices; durable: no; routers: shops }
%s`, r.hubsKey, strings.Join(r.addresses, ", "), r.queueLimit, strings.Join(r.entries, "")), 0o600))
	ctx, cancel := context.WithTimeout(r.ctx, *patience+time.Minute) // the gate gives up first, and says why
	defer cancel()
	start := time.Now()
	text, err := exec.CommandContext(ctx, filepath.Join(*programs, "qdmanage"),
		append([]string{"-b", r.clients, "apply", file, "--wait-timeout", patience.String()}, options...)...).CombinedOutput()
	if err != nil || !strings.Contains(string(text), phrase) {
		check(fmt.Errorf("qdmanage apply: error %v, want none and %q in\n%.2000s", err, phrase, text))
	}
	return time.Since(start)
}

// digests returns the digest of each connected site's text, or "" for a site that has none.
func (r *rosterFleet) digests() (all []string) {
	for _, site := range r.followers {
		all = append(all, site.SharedReport().Digest)
	}
	return all
}
