package server

import (
	"bytes"
	"errors"
	"fmt"
	"math"
	"slices"
	"time"

	"qdrouter/config"
	"qdrouter/logging"
	"qdrouter/management"
	"qdrouter/router"
	"qdrouter/server/internal/plan"
	"qdrouter/server/internal/shared"
)

// This file plans a new shared text against the network, for a source's reload and for qdmanage apply (CFG B49, B51).

// knownNetwork returns the routers that this one knows without a roster. The caller holds s.reloading.
func (s *Server) knownNetwork() plan.Network {
	n := plan.Network{Self: s.cfg.Router().Str("id")}
	s.shared.mu.Lock()
	if s.shared.source != nil {
		for _, replyTo := range s.shared.source.Followers() {
			n.Followers = append(n.Followers, shared.RouterOf(replyTo))
		}
	}
	s.shared.mu.Unlock()
	for _, b := range s.router.KnownBrokers() {
		if id, _ := b.Host.Names(); b.Online {
			n.Others = append(n.Others, id)
		} else { // an offline site has stopped asking, and gets the text when it returns
			n.Followers = append(n.Followers, id)
		}
	}
	for _, node := range s.router.Nodes() {
		n.Others = append(n.Others, node.ID)
	}
	for _, c := range s.router.Connections() {
		if c.Role == router.RoleEdge {
			n.Others = append(n.Others, c.Container)
		}
	}
	return n
}

// planForFollowers returns what a reload that brings a new text from a source's file changes at other routers.
// The caller holds s.reloading.
func (s *Server) planForFollowers(cfg *config.Config) (changes, warnings []string, err error) {
	old, next := s.current.Shared, cfg.Shared
	if next == nil || cfg.Follows() || s.mode() != router.Interior || shared.VersionOf(old) == shared.VersionOf(next) {
		return nil, nil, nil
	}
	if cfg.IsHub() && next.Roster().IsHub(cfg.Router().Str("id")) && s.current.IsHub() {
		if fault := s.hubFault(next); fault != "" {
			return nil, nil, &config.Problem{File: next.Name, Text: fault}
		}
	}
	network := s.knownNetwork()
	network.OmitsSelf = true
	p, err := plan.Between(old, next, network)
	for _, r := range p.Retired {
		p.Changes = append(p.Changes, fmt.Sprintf("%-8s the site %s; its queues at other routers are deleted only once they are empty", "REMOVES", r.Site))
	}
	return p.Changes, p.Warnings, err
}

// ProposeShared returns the plan for a new shared text at a hub. With a base, it also numbers the text and puts it into force.
func (s agentServer) ProposeShared(q management.SharedProposal) (management.SharedPlan, error) {
	defer s.lockReload()()
	old := s.current.Shared
	result := management.SharedPlan{Base: fmt.Sprint(shared.VersionOf(old)), BaseSerial: shared.VersionOf(old).Serial}
	if err := s.checkTakesProposals(); err != nil {
		return result, err
	}
	if q.Base != "" && q.Base != result.Base {
		return result, errors.New("the hub's shared file has changed since the plan was made, and nothing is applied: plan the change again")
	}
	next, warnings, err := s.checkProposal(q)
	if err != nil {
		return result, err
	}
	if old != nil && next.Digest == old.Digest && q.Serial == 0 {
		result.Serial, result.Digest = old.Serial, old.Digest
		return result, nil
	}
	p, err := plan.Between(old, next, s.knownNetwork())
	if err != nil {
		return result, err
	}
	serial, err := s.nextSerial(q.Serial)
	if err != nil {
		return result, err
	}
	next = next.Renumbered(serial, p.Retirements(old, next))
	result.IsNew, result.Serial, result.Digest = true, serial, next.Digest
	result.Changes, result.Warnings, result.Affected = p.Changes, slices.Concat(warnings, p.Warnings), p.Affected
	result.LoggedOut, result.Hubs = p.LoggedOut, next.Roster().HubIDs()
	result.RemovedKeys = slices.DeleteFunc(slices.Clone(old.Roster().HubKeys()), next.Roster().HasHubKey)
	for _, r := range p.Retired {
		retired := management.RetiredSite{Site: r.Site}
		for _, d := range r.Deletes {
			retired.Deletes = append(retired.Deletes, management.Deletion{Type: d.Kind, Name: d.Name, Routers: slices.Compact(slices.Sorted(slices.Values(slices.Concat(p.DeletedAt[d.Name], old.Roster().HubIDs()))))})
		}
		result.Retired = append(result.Retired, retired)
	}
	stores := s.storedTexts(s.current, storedText{})
	if q.Base == "" {
		_, forecast, _, err := s.mergeSharedText(next, stores)
		for _, text := range forecast.Failed {
			result.Warnings = append(result.Warnings, "would fail at "+s.cfg.Router().Str("id")+": "+text)
		}
		return result, err
	}
	_, err = s.applySharedText(next, "qdmanage apply", stores)
	return result, err
}

// checkTakesProposals returns why this router cannot publish a text now. The caller holds s.reloading.
func (s *Server) checkTakesProposals() error {
	id, ahead := s.cfg.Router().Str("id"), ""
	s.shared.withFollower(func(f *shared.Follower) { ahead = f.Ahead(time.Now()) })
	select {
	case <-s.shared.stop:
		return fmt.Errorf("router %s is stopping", id)
	default:
	}
	switch section := s.current.SharedConfiguration(); {
	case !s.current.IsHub():
		return fmt.Errorf("router %s is not a hub: connect to a router whose roster section admits sites, or select one with -r", id)
	case !section.IsOfRoster():
		return fmt.Errorf("the hub %s gets its shared file as its sharedConfiguration section says: edit the source's file and reload it, or remove that section at every hub", id)
	case ahead != "":
		return fmt.Errorf("the hub %s is fetching a newer shared file from %s: try again", id, ahead)
	}
	return nil
}

// checkProposal parses and validates the text of a proposal. The result has no serial yet. The caller holds s.reloading.
func (s *Server) checkProposal(q management.SharedProposal) (_ *config.SharedText, warnings []string, err error) {
	checked := s.shared.proposed
	if checked == nil || checked.text.Name != q.Name || !bytes.Equal(checked.text.Data, q.Data) {
		if checked, err = checkText(q.Name, q.Data); err != nil {
			return nil, nil, err
		}
		s.shared.proposed = checked
	}
	if fault := s.hubFault(checked.text); fault != "" {
		return nil, nil, &config.Problem{File: q.Name, Text: fault}
	}
	return checked.text, checked.warnings, nil
}

// A checkedText is a valid file without a serial. It depends only on the file's name and content.
type checkedText struct {
	text     *config.SharedText
	warnings []string
}

func checkText(name string, data []byte) (*checkedText, error) {
	t, err := config.ParseNumbered(name, data, 1, nil)
	if err != nil {
		return nil, err
	}
	if t.HasVersion() {
		return nil, &config.Problem{File: name, Section: "version", Text: "remove this section, because the hub numbers the file; to choose the serial, use --serial"}
	}
	found, err := t.Check()
	if err != nil {
		return nil, err
	}
	checked := &checkedText{text: t}
	for _, w := range found {
		checked.warnings = append(checked.warnings, w.String())
	}
	return checked, nil
}

// nextSerial returns the serial for a hub's next text: chosen, unless that is 0, or else the Unix time. A hub that has lost
// its text thus continues above its sites. No site's serial counts, because a stolen site could exhaust the numbers.
func (s *Server) nextSerial(chosen int64) (int64, error) {
	highest := s.shared.serial()
	s.shared.withFollower(func(f *shared.Follower) { highest = max(highest, f.HighestSerial()) })
	for _, t := range s.storedTexts(s.current, storedText{}) {
		highest = max(highest, t.text.Serial)
	}
	switch {
	case chosen == 0 && highest < math.MaxInt64:
		return max(time.Now().Unix(), highest+1), nil
	case chosen <= highest || chosen > config.MaxSerial:
		return 0, fmt.Errorf("the serial must be above %d, which the hubs have, and at most %d", highest, int64(config.MaxSerial))
	}
	return chosen, nil
}

// breakTie raises the serial of a hub's text if it must win against another hub's text with the same serial.
func (s *Server) breakTie() {
	defer s.lockReload()()
	t := s.current.Shared
	if !s.shared.winsTie() {
		return
	}
	s.logf(logging.Server, logging.Warning, "Another hub has applied a different shared file under serial %d. This hub's file replaces that one", t.Serial)
	if _, err := s.applySharedText(t.Renumbered(t.Serial+1, t.Retired), "this hub", s.storedTexts(s.current, storedText{})); err != nil {
		s.logRefusedText("this hub", err)
		s.shared.withFollower(func(f *shared.Follower) { f.ForgetOffers() }) // until the sources answer again
	}
}
