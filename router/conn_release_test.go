package router

import (
	"strings"
	"testing"
	"time"

	"qdrouter/amqp"
	"qdrouter/internal/base/release"
	"qdrouter/internal/problem"
	"qdrouter/internal/queuelink"
	"qdrouter/router/internal/incident"
)

// QUEUE 2.4: a router before 0.5.0 is told the upgrade step, whichever end has dialled.
func TestNeighbourOfAnUnsupportedReleaseIsRefused(t *testing.T) {
	lists := []amqp.Symbol{capLists, queuelink.ClientIDs}
	for _, peer := range []struct {
		name, product, version string
		offered                []amqp.Symbol
		refused                bool
	}{
		{"0.1.0", productName, "7557758", nil, true},
		{"0.2.0 with changes", productName, "86b279d-dirty", nil, true},
		{"0.2.0 from go build", productName, "v0.0.0-20261101120000-86b279d00000", nil, true},
		{"0.2.0 without a version", productName, "dev", nil, true},
		{"0.3.0", productName, "0.3.0", lists, true},
		{"0.4.0", productName, "0.4.0", append(lists, queuelink.PrivateLinks), true},
		{"0.5.0", productName, "0.5.0", append(lists, capSites), false},
		{"an embedded router that calls itself dev", productName, "dev", append(lists, capSites), false},
		{"Dispatch", productName, "1.19.0", nil, false},
		{"a vendor's Dispatch", productName, "Interconnect 1.10 (qpid-dispatch 1.14.0)", nil, false},
		{"another product", "other", "dev", nil, false},
	} {
		for _, role := range []Role{RoleInterRouter, RoleEdge, RoleNormal} {
			for _, incoming := range []bool{true, false} {
				mode := Interior
				if role == RoleEdge && !incoming {
					mode = Edge
				}
				g := newRig(t, func(o *Options) { o.Mode = mode })
				p := g.peer(func(o *ConnOptions, cfg *amqp.ConnConfig) {
					o.Role, o.Incoming, cfg.ContainerID = role, incoming, "Old"
					cfg.OfferedCapabilities = amqp.AppendValue(nil, peer.offered)
					cfg.Properties = amqp.AppendValue(nil, amqp.Map{{Key: amqp.Symbol("product"), Value: peer.product}, {Key: amqp.Symbol("version"), Value: peer.version}})
				})
				g.run()
				why, want := p.c.Disallowed(), peer.refused && role != RoleNormal
				if (why != nil) != want || p.c.hasOpened() == want || (want && !strings.HasSuffix(why.Told.Description, release.UpgradeStep)) {
					t.Errorf("%s, role %v, incoming %v: the refusal is %v, want one with the upgrade step: %v", peer.name, role, incoming, why, want)
				}
				if isDispatch := !peer.refused && role != RoleNormal && peer.offered == nil; p.c.remote.Load().dispatch != isDispatch {
					t.Errorf("%s, role %v, incoming %v: want the treatment of Dispatch: %v", peer.name, role, incoming, isDispatch)
				}
			}
		}
	}
}

func TestRefusedReleaseHasItsOwnRemedy(t *testing.T) {
	f := incident.Occurred(Failure{What: ConnectionRefused, Container: "Old", Reason: "amqp:not-implemented: " + release.UpgradeStep}, time.Now())
	if p := f.Problem(""); p.Kind != problem.ConnectionRefused || !strings.HasPrefix(p.Remedy, "upgrade") {
		t.Errorf("got the problem %s with the remedy %q, want the advice to upgrade", p.Kind, p.Remedy)
	}
}
