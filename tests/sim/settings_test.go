package sim

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"

	. "qdrouter/tests/internal/client"
	. "qdrouter/tests/internal/testbed"
)

const tenMegabits = "10 Mbit/s"

// variations is the table of settings that must change nothing that the history checks. A new setting is a new row.
var variations = []struct {
	name  string
	apply func(*run)
}{
	{"small frames", setting("maxFrameSize: 2048", "listener", "connector")},
	{"small sessions", (*run).limitSessions},
	{"small link capacity", (*run).limitLinkCapacity},
	{"priorities", setting("priorities: 10", "queue", "queueTemplate")},
	{"duplicate detection", setting("duplicateWindow: 100", "queue", "queueTemplate")},
	{"little memory", (*run).limitMemory},
	{"policy", vhostPolicy(AnyAddress)},
	{"rate limits", vhostPolicy(AnyAddress + `, "maxMessagesPerSecond": 500, "maxAttachesPerSecond": 200`)},
	{"broker listeners", (*run).useBrokerListeners},
	{tenMegabits, func(r *run) { r.Network.Limit(func(string, string) bool { return true }, 10_000_000/8) }},
}

// varySettings applies a few variations to two thirds of the runs.
func (r *run) varySettings() {
	for _, i := range r.random.Perm(len(variations))[:Pick(r.random, 0, 2, 4)] {
		r.variations = append(r.variations, variations[i].name)
		variations[i].apply(r)
	}
	r.compressLinks()
}

// compressLinks compresses most connections between routers in a quarter of the runs.
func (r *run) compressLinks() {
	random := rand.New(rand.NewPCG(r.seed, 1)) // a stream of its own, so that known seeds keep their faults
	if !Chance(random, 4) {
		return
	}
	r.variations = append(r.variations, "compression")
	for _, n := range r.nodes {
		for i, section := range n.Sections {
			rest, isConnector := strings.CutPrefix(section, "connector {\n")
			if isConnector && strings.Contains(rest, "role: "+n.Role()) && !Chance(random, 4) {
				n.Sections[i] = "connector {\n    compression: yes\n" + rest
			}
		}
	}
}

// setting returns the variation that adds a line to all sections of some kinds.
func setting(line string, kinds ...string) func(*run) {
	return func(r *run) {
		for _, n := range r.nodes {
			for i, section := range n.Sections {
				if kind, rest, _ := strings.Cut(section, " {\n"); slices.Contains(kinds, kind) {
					n.Sections[i] = kind + " {\n    " + line + "\n" + rest
				}
			}
		}
	}
}

func (r *run) limitSessions() {
	r.history.SessionFrames = 16
	setting(fmt.Sprint("maxSessionFrames: ", r.history.SessionFrames), "listener", "connector")(r)
}

func (r *run) limitLinkCapacity() {
	r.linkCapacity = 20
	setting(fmt.Sprint("linkCapacity: ", r.linkCapacity), "listener", "connector")(r)
}

func (r *run) limitMemory() {
	r.hasLittleMemory = true
	setting("maxMemory: 16M", "broker")(r)
	for _, n := range r.nodes {
		n.Settings = Attributes{"messageMemory": "16M"}
	}
}

// vhostPolicy returns the variation that gives the applications a listener with the given rights.
func vhostPolicy(rights string) func(*run) {
	return func(r *run) {
		for _, n := range r.nodes {
			if !slices.Contains(n.Sections, VhostPolicy) {
				n.Sections = append(n.Sections, VhostPolicy)
				n.appPort = n.Group("apps", "normal", rights)
			}
		}
	}
}

// useBrokerListeners moves half of the applications that need only one single broker to a listener of role broker there.
func (r *run) useBrokerListeners() {
	for _, n := range r.brokers {
		for _, a := range r.apps {
			if a.only != nil && slices.Equal(a.only.Brokers, []string{n.ID}) && Chance(r.random, 2) {
				a.node, a.ownPort = n, n.Listen(Attributes{"role": "broker"})
			}
		}
	}
}
