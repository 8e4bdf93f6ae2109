package queues

import (
	"fmt"
	"net"
	"os/exec"
	"slices"
	"strings"
	"syscall"
	"testing"

	"qdrouter/tests/freeport"
	"qdrouter/tests/internal/rig"
)

// A platform runs a test's routers and connects its clients: this machine, or a [simulation].
type platform interface {
	freePort() int
	dial(port int) (net.Conn, error)

	// routerSections returns the start of a configuration file, for the settings of its router section.
	routerSections(settings attributes) string

	// start runs a router with its configuration file, and returns when the router listens on all its ports.
	start(r *router) process
}

// A process is one run of a router.
type process interface {
	Kill()
	Terminate(t testing.TB)
	Log() []string
	reload() error
}

// platformOf returns the platform of a test. A simulation is its own testing.TB.
func platformOf(t testing.TB) platform {
	if s, ok := t.(interface{ platform() platform }); ok {
		return s.platform()
	}
	return machine{t}
}

// machine is the platform of real processes on the loopback interface.
type machine struct{ t testing.TB }

func (m machine) freePort() int { return freeport.Get(m.t) }

func (machine) dial(port int) (net.Conn, error) {
	return net.DialTimeout("tcp", fmt.Sprint("127.0.0.1:", port), patience)
}

func (machine) routerSections(settings attributes) string {
	if settings["mode"] == "interior" {
		settings["helloMaxAgeSeconds"] = 20 // A busy machine must not look like a lost neighbour.
	}
	return section("router", settings) + section("log", attributes{"module": "DEFAULT", "enable": "notice+"})
}

func (m machine) start(r *router) process {
	m.t.Helper()
	p := rig.Run(m.t, exec.Command(rig.Program("qdrouterd"), "-c", r.path))
	rig.Eventually(m.t, patience, func() bool {
		if !p.Alive() {
			m.t.Fatalf("router %s exited at startup", r.id)
		}
		log := strings.Join(p.Log(), "\n")
		return !slices.ContainsFunc(r.ports, func(port int) bool { return !strings.Contains(log, fmt.Sprint("Listening on 127.0.0.1:", port)) })
	}, func() string { return fmt.Sprintf("router %s does not listen on all of %v", r.id, r.ports) })
	return machineProcess{p}
}

type machineProcess struct{ *rig.Router }

func (p machineProcess) reload() error { return syscall.Kill(p.PID(), syscall.SIGHUP) }
