package console

import (
	"context"
	"slices"
	"time"

	"qdrouter/management/client"
	"qdrouter/management/client/compare"
)

// This file finds the routers that left before the observer could see them. Without them, a rollout
// of the shared file would look complete. qdstat --rollout has the same sources.

// queryExpected asks an interior router that has a shared file which other routers should exist.
// former are the settings that s replaces.
func (s *routerSettings) queryExpected(ctx context.Context, r *polledRouter, former *routerSettings) error {
	for _, name := range []string{"knownBroker", "event"} {
		if _, err := s.tables.query(ctx, r.agent, name, r.unsupported); err != nil {
			return err
		}
	}
	if former.serial == s.serial {
		s.roster = former.roster
		return nil
	}
	const getRoster = "GET-ROSTER"
	reply, err := askOptional(getRoster, r.unsupported, func() (any, error) { return r.agent.Get(ctx, getRoster, "") })
	lists, _ := reply.(client.Map)
	s.roster = slices.Concat(lists.Texts("hubs"), lists.Texts("sites"))
	return err
}

// addAbsent lists the routers that are neither in the snapshot nor shown as lost, although the newest
// roster names them, their broker is offline, or they have recently left.
func (n *network) addAbsent(routers map[string]*polledRouter, now time.Time) {
	var roster []string
	var witnesses []compare.Witness
	newest := int64(0)
	for _, r := range routers {
		s := &r.settings
		witnesses = append(witnesses, compare.Witness{KnownBrokers: s.tables["knownBroker"], Events: s.tables["event"]})
		if s.serial > newest && r.state.Mode != "edge" {
			newest, roster = s.serial, s.roster
		}
	}
	for _, id := range compare.Expected(roster, witnesses, now) {
		if routers[id] == nil && !slices.ContainsFunc(n.Lost, func(r lostRow) bool { return r.ID == id }) {
			n.Absent = append(n.Absent, absentRow{id})
		}
	}
}
