package management

import (
	"errors"
	"maps"

	"qdrouter/config"
)

// refreshPolicy adds the counters of the connection policy (CFG P25), and the effective enableVhostPolicy.
func refreshPolicy(a *Agent, _ *entity, attrs map[string]any) {
	s := a.connections()
	sessions, links, messages := a.policy.Denied()
	attrs["enableVhostPolicy"] = a.policy.IsEnabled()
	attrs["connectionsProcessed"] = s.Processed
	attrs["connectionsDenied"] = s.Denied
	attrs["connectionsCurrent"] = s.Current
	attrs["linksDenied"] = links
	attrs["maxMessageSizeDenied"] = messages
	attrs["totalDenials"] = s.Denied + sessions + links + messages
}

// vhostStatsRows returns one row for each vhost.
func vhostStatsRows(a *Agent, _ viewer) table {
	var t storedTable
	rates := a.policy.Rates()
	for _, s := range a.policy.Vhosts() {
		t = append(t, map[string]any{
			"identity": "vhostStats/" + s.Vhost, "name": "vhostStats/" + s.Vhost, "type": longVhostStats,
			"id": s.Vhost, "hostname": s.Vhost,
			"connectionsApproved": s.Approved, "connectionsDenied": s.Denied, "connectionsCurrent": s.Current,
			"perUserState": mapAttribute(s.ByUser), "perHostState": mapAttribute(s.ByHost),
			"sessionDenied": s.Sessions, "senderDenied": s.Senders, "receiverDenied": s.Receivers, "maxMessageSizeDenied": s.MaxMessageSizes,
			"slowedUsers": mapAttribute(rates[s.Vhost].SlowedUsers), "rateLimitDelays": mapAttribute(rates[s.Vhost].Delays),
		})
	}
	return t
}

// mapAttribute converts a map to an attribute value.
func mapAttribute[V any](values map[string]V) map[string]any {
	m := make(map[string]any, len(values))
	for name, v := range values {
		m[name] = v
	}
	return m
}

// changeVhosts validates the removal and addition of vhosts. Nothing changes until the caller calls commit, which applies all of it
// at once.
func changeVhosts(a *Agent, removed, added []*config.Entity) (commit func(), err error) {
	if commit, err = a.policy.Change(nil, removed, added); err != nil {
		return nil, policyError(err)
	}
	return commit, nil
}

// policyError converts a config.Problem with a vhost to its error reply (MG 7.13), and returns any other error unchanged.
func policyError(err error) error {
	if p, ok := errors.AsType[*config.Problem](err); ok {
		return internalError("%s: %s", p.Kind, p.Text)
	}
	return err
}

var errFirstVhost = badRequest("The first vhost would enable the policy, and refuse every client that it does not admit, perhaps you too: " +
	"add it to the configuration file, and reload")

// wouldEnablePolicy reports whether a new vhost would switch the policy on (SEC 6.12).
func (a *Agent) wouldEnablePolicy() bool {
	return !a.policy.IsEnabled() && a.currentConfig.Policy().EnablesVhosts(true)
}

func createVhost(a *Agent, e *entity) error { return changeVhost(a, nil, e.config) }

func updateVhost(a *Agent, e *entity) error {
	return changeVhost(a, a.entity(e.identity).config, e.config)
}

// deleteVhost refuses to delete a vhost that alone keeps the policy enabled (SEC 6.12).
func deleteVhost(a *Agent, e *entity) error {
	if section := a.currentConfig.Policy(); a.entities.count["vhost"] == 1 && section.EnablesVhosts(true) != section.EnablesVhosts(false) {
		return badRequest("Deleting the last vhost would lift every restriction: first set enableVhostPolicy to yes or no in the policy section, and reload")
	}
	return changeVhost(a, e.config, nil)
}

// runningPolicy returns the policy section as an export needs it. If requests have deleted the vhosts
// that imply enableVhostPolicy, it states that attribute.
func (a *Agent) runningPolicy(section *config.Entity) *config.Entity {
	if a.entities.count["vhost"] > 0 || !a.policy.IsEnabled() {
		return section
	}
	running := *section
	running.Given = maps.Clone(section.Given)
	running.Given["enableVhostPolicy"] = 0
	return &running
}

// changeVhost replaces the first vhost with the second in the policy. The first is nil for a creation, and the second for a
// deletion.
func changeVhost(a *Agent, was, is *config.Entity) error {
	list := func(e *config.Entity) (l []*config.Entity) {
		if e != nil {
			l = append(l, e)
		}
		return l
	}
	commit, err := changeVhosts(a, list(was), list(is))
	if err == nil {
		commit()
	}
	return err
}
