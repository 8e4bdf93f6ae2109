package report

import (
	"context"

	"qdrouter/management/client"
)

// A fleet has the hubs and sites of the newest roster that a survey has found. It is empty in a network without one.
type fleet struct {
	serial int64 // of the text that has the roster
	hubs   []string
	sites  []string
	isSite map[string]bool
}

// readFleet asks the interior routers for their roster, and returns that of the newest text, or known if that is as new.
// entries has the answers of routers.
func readFleet(routers []*routerView, entries []rolloutEntry, known fleet) fleet {
	for i, p := range routers {
		if p.edge || entries[i].serial <= known.serial {
			continue
		}
		reply, err := p.agent.Get(p.ctx, "GET-ROSTER", "")
		lists, _ := reply.(client.Map)
		if hubs := lists.Texts("hubs"); err == nil && len(hubs) > 0 { // a router of an earlier release lacks the operation
			sites := lists.Texts("sites")
			known = fleet{entries[i].serial, hubs, sites, setOf(sites)}
		}
	}
	return known
}

// A HubStatus is what an interior router says about its part as a hub.
type HubStatus struct {
	Serial   int64
	Key      string   // the fingerprint of the key that it presents; "" = none
	Outdated []string // the edge routers whose uplinks still have former rights
}

// readHubStatus asks a router whose entry shows a text. A router of an earlier release lacks the operation.
func (p *routerView) readHubStatus(e rolloutEntry) (_ HubStatus, ok bool) {
	if p.edge || e.state >= rolloutUnconfigured {
		return HubStatus{}, false
	}
	reply, err := p.agent.Get(p.ctx, "GET-HUB-STATUS", "")
	status, _ := reply.(client.Map)
	return HubStatus{e.serial, status.Text("key"), status.Texts("outdated")}, err == nil
}

// SurveyHubs returns the status of each interior router that uses a shared file and answers, by id.
func SurveyHubs(ctx context.Context, open Open, agent string, opts Options) (map[string]HubStatus, error) {
	opts.Progress = nil
	s, err := newInteriorSurvey(ctx, open, agent, opts)
	if err != nil {
		return nil, err
	}
	defer s.close()
	all := map[string]HubStatus{}
	for i, e := range askEach(opts, s.routers, (*routerView).readRollout) {
		if status, ok := s.routers[i].readHubStatus(e); ok {
			all[e.router] = status
		}
	}
	return all, ctx.Err()
}
