package main

import (
	"context"
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"time"

	"github.com/Azure/go-amqp"

	"qdrouter/config"
	"qdrouter/server"
)

// A fleet is a hub process with its sites.
type fleet struct {
	dir                 string
	hub                 *exec.Cmd
	clients, edges, web string // the addresses of the hub's listeners
	uplinks             *proxy
	sites               []string // the addresses of the sites' listeners

	// These are set if the sites follow a shared file.
	secondSource *server.Server
	followers    []*server.Server

	ctx     context.Context // ends with the fleet
	cancel  context.CancelFunc
	running sync.WaitGroup
}

// newFleet returns a fleet without routers. The caller defers stop.
func newFleet(trip time.Duration) *fleet {
	f := &fleet{dir: must(os.MkdirTemp("", "network")), clients: freeAddress(), edges: freeAddress(), web: freeAddress()}
	f.ctx, f.cancel = context.WithCancel(context.Background())
	f.uplinks = startProxy(f.edges, trip)
	return f
}

// startFleet returns when the hub has all sites' brokers online. The caller defers stop.
func startFleet(sites int, trip time.Duration) *fleet { return startFleetWith(sites, trip, nil) }

// startFleetWith calls prepare, if it is not nil, before any router starts. It adds the result to the hub's file.
func startFleetWith(sites int, trip time.Duration, prepare func(*fleet) string) *fleet {
	f := newFleet(trip)
	started := false
	defer func() {
		if !started {
			f.stop()
		}
	}()
	more := ""
	if prepare != nil {
		more = prepare(f)
	}
	f.configure("Hub", []string{"mode: interior", "stateDir: " + f.dir},
		section("listener", endpoint(f.clients)...), section("listener", append(endpoint(f.edges), "role: edge")...),
		section("listener", append(endpoint(f.web), "console: yes")...), section("queue", "name: sales", "durable: no"), section("topic", "name: news", "durable: no"), more)
	for range sites {
		f.addSite(f.uplinks)
	}
	f.startHub()
	f.awaitSites()
	started = true
	return f
}

func (f *fleet) stop() {
	f.cancel()
	f.running.Wait()
	f.killHub()
	f.uplinks.Close()
	os.RemoveAll(f.dir)
}

var given = map[string]bool{}

// freeAddress has a port below those that the kernel gives to outgoing connections, of which there are thousands.
func freeAddress() string {
	for {
		address := fmt.Sprint("127.0.0.1:", 10000+rand.IntN(22000))
		if given[address] {
			continue
		}
		if l, err := net.Listen("tcp", address); err == nil {
			l.Close()
			given[address] = true
			return address
		}
	}
}

func section(name string, attributes ...string) string {
	return name + " {\n" + strings.Join(attributes, "\n") + "\n}\n"
}

func endpoint(address string) []string {
	host, port, _ := net.SplitHostPort(address)
	return []string{"host: " + host, "port: " + port}
}

// configure writes the file of a router with a broker in memory, and returns the file's name. settings
// are those of the router section.
func (f *fleet) configure(id string, settings []string, sections ...string) string {
	base := filepath.Join(f.dir, id)
	text := section("router", append(settings, "id: "+id)...) + section("broker", "name: broker") +
		section("log", "module: DEFAULT", "enable: error+", "outputFile: "+base+".log")
	check(os.WriteFile(base+".conf", []byte(text+strings.Join(sections, "")), 0o600))
	return base + ".conf"
}

func (f *fleet) startHub() {
	f.hub = exec.Command(filepath.Join(*programs, "qdrouterd"), "-c", filepath.Join(f.dir, "Hub.conf"))
	f.hub.Stderr = os.Stderr
	check(f.hub.Start())
}

func (f *fleet) killHub() {
	if f.hub != nil && f.hub.Process != nil {
		_ = f.hub.Process.Kill() // it may have ended by itself
		_ = f.hub.Wait()         // the error is the signal
	}
}

// hubUsage returns the hub's processor time and its resident memory in MiB, without the pages of its program. It needs Linux.
func (f *fleet) hubUsage() (cpu time.Duration, memory int) {
	proc := fmt.Sprint("/proc/", f.hub.Process.Pid)
	_, stat, _ := strings.Cut(string(must(os.ReadFile(proc+"/stat"))), ")")
	_, resident, _ := strings.Cut(string(must(os.ReadFile(proc+"/status"))), "RssAnon:")
	var user, system time.Duration // in hundredths of a second
	must(fmt.Sscan(strings.Join(strings.Fields(stat)[11:13], " ")+resident, &user, &system, &memory))
	return (user + system) * 10 * time.Millisecond, memory >> 10
}

// hubVersion is also that of the sites, because the tools fetch a schema for each release.
var hubVersion = sync.OnceValue(func() string {
	return strings.TrimSpace(string(must(exec.Command(filepath.Join(*programs, "qdrouterd"), "--version").Output())))
})

// addSite starts a site without a state file, because one disk cannot do the writes of a thousand.
func (f *fleet) addSite(uplink *proxy) {
	id, address := fmt.Sprint("Shop", len(f.sites)), freeAddress()
	sections := []string{section("listener", endpoint(address)...),
		section("connector", append(endpoint(uplink.Addr().String()), "role: edge")...),
		section("queue", "name: "+id+".sales", "forwardTo: sales", "durable: no"), section("topic", "name: "+id+".prices", "durable: no")}
	if f.secondSource != nil {
		sections = append(sections, section("sharedConfiguration", "from: Hub, Hub2"))
	}
	site := f.run(f.configure(id, []string{"mode: edge"}, sections...))
	if f.secondSource != nil {
		f.followers = append(f.followers, site)
	}
	f.sites = append(f.sites, address)
}

// run starts a router in this process. It ends with the fleet.
func (f *fleet) run(file string) *server.Server {
	router := must(server.New(must(config.Load(file)), server.Options{Version: hubVersion()}))
	ended := make(chan error, 1)
	f.running.Go(func() { ended <- router.Run(f.ctx) })
	select {
	case err := <-ended:
		check(fmt.Errorf("the router of %s has ended: %v", file, err))
	case <-router.Ready():
	}
	return router
}

// tool runs qdstat or qdmanage at the hub, and returns its standard output.
func (f *fleet) tool(name string, args ...string) ([]byte, error) {
	ctx, cancel := context.WithTimeout(f.ctx, *patience)
	defer cancel()
	return exec.CommandContext(ctx, filepath.Join(*programs, name), append(args, "-b", f.clients)...).Output()
}

func (f *fleet) awaitSites() {
	await("the sites' brokers", func() bool {
		var brokers []struct{ Online bool }
		text, err := f.tool("qdmanage", "query", "--type", "knownBroker", "online")
		if err != nil {
			return false // the hub is starting
		}
		check(json.Unmarshal(text, &brokers))
		online := 0
		for _, b := range brokers {
			if b.Online {
				online++
			}
		}
		return online > len(f.sites)
	})
}

// awaitQuiet returns when the uplinks have carried little more than heartbeats for two seconds.
func (f *fleet) awaitQuiet() {
	await("quiet uplinks", func() bool {
		return f.uplinks.during(func() { time.Sleep(2 * time.Second) }) < 400*int64(len(f.sites))
	})
}

// connect returns a session of a new client, which leaves with the fleet.
func (f *fleet) connect(address, container string) *amqp.Session {
	conn := must(amqp.Dial(f.ctx, "amqp://"+address, &amqp.ConnOptions{ContainerID: container, SASLType: amqp.SASLTypeAnonymous()}))
	context.AfterFunc(f.ctx, func() { conn.Close() })
	return must(conn.NewSession(f.ctx, nil))
}
