package testbed

import (
	"fmt"
	"os/exec"
	"slices"
	"strings"
	"syscall"
	"testing"

	"qdrouter/tests/freeport"
	"qdrouter/tests/internal/client"
	"qdrouter/tests/internal/rig"
)

// A platform runs a test's routers: this machine, or a [Simulation].
type platform interface {
	FreePort() int

	// routerSections returns the start of a configuration file, for the settings of its router section.
	routerSections(settings client.Attributes) string

	// start runs a router with its configuration file, and returns when the router listens on all its ports.
	start(r *Router) Process
}

// A Process is one run of a router.
type Process interface {
	Kill()
	Terminate(t testing.TB)
	Log() []string
	Reload() error
}

// PlatformOf returns the platform of a test. A simulation is its own testing.TB.
func PlatformOf(t testing.TB) platform {
	if s, ok := t.(interface{ platform() platform }); ok {
		return s.platform()
	}
	return machine{t}
}

// machine is the platform of real processes on the loopback interface.
type machine struct{ t testing.TB }

func (m machine) FreePort() int { return freeport.Get(m.t) }

func (machine) routerSections(settings client.Attributes) string {
	if settings["mode"] == "interior" {
		settings["helloMaxAgeSeconds"] = 20 // A busy machine must not look like a lost neighbour.
	}
	return Section("router", settings) + Section("log", client.Attributes{"module": "DEFAULT", "enable": "notice+"})
}

func (m machine) start(r *Router) Process {
	m.t.Helper()
	program := r.Program
	if program == "" {
		program = rig.Program("qdrouterd")
	}
	p := rig.Run(m.t, exec.Command(program, "-c", r.Path))
	rig.Eventually(m.t, client.Patience, func() bool {
		if !p.Alive() {
			m.t.Fatalf("router %s exited at startup", r.ID)
		}
		log := strings.Join(p.Log(), "\n")
		return !slices.ContainsFunc(r.ports, func(port int) bool { return !strings.Contains(log, fmt.Sprint("Listening on 127.0.0.1:", port)) })
	}, func() string { return fmt.Sprintf("router %s does not listen on all of %v", r.ID, r.ports) })
	return machineProcess{p}
}

type machineProcess struct{ *rig.Router }

func (p machineProcess) Reload() error { return syscall.Kill(p.PID(), syscall.SIGHUP) }
