package server

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"qdrouter/internal/problem"
	"qdrouter/management"
	"qdrouter/server/internal/shared"
	"qdrouter/web"
)

// serial returns the serial of the text in force, or 0.
func (x *sharedExchange) serial() int64 { return shared.VersionOf(x.inForce.Load()).Serial }

// version returns the version in force, which for a site has the newest serial that has left its excerpt unchanged.
// The caller holds x.mu.
func (x *sharedExchange) version() shared.Version {
	if x.follower != nil {
		return x.follower.Held()
	}
	return shared.VersionOf(x.inForce.Load())
}

// describeOverriddenFile says that a store's text is in force instead of the router's shared file, or
// returns "". The caller holds x.mu or Server.reloading.
func (x *sharedExchange) describeOverriddenFile() string {
	if x.fromFile == nil || x.fromFile == x.inForce.Load() {
		return ""
	}
	return fmt.Sprintf("has read serial %d from %s, but uses another text with serial %d from the store of its broker", x.fromFile.Serial, x.fromFile.Name, x.serial())
}

// sharedProblems returns why the router may lack the newest shared text, the most specific first.
func (s *Server) sharedProblems() (all []problem.Problem) {
	x, id := &s.shared, s.cfg.Router().Str("id")
	if t := x.inForce.Load(); t != nil && s.roster.isHub.Load() {
		if fault := s.hubFault(t); fault != "" {
			severity := problem.Warning
			if t.Roster() != nil && !t.Roster().IsHub(id) { // it is being taken out of service
				severity = problem.Info
			}
			all = append(all, problem.SharedConfiguration.New(severity, id+" hub", "The hub %s cannot serve the sites of the shared file, because %s", id, fault).
				Advising("correct the hubs section of the shared file, or this router's roster section"))
		}
	}
	x.mu.Lock()
	defer x.mu.Unlock()
	if fault := cmp.Or(x.fileRefusal, x.describeOverriddenFile()); fault != "" {
		all = append(all, problem.SharedConfiguration.New(problem.Warning, id+" file", "Router %s %s", id, fault).
			Advising("give the router the newest shared file, or a valid one with a higher serial, and reload it"))
	}
	if x.follower == nil {
		return all
	}
	all = append(all, x.follower.Problems(id, time.Now())...)
	if x.copyFault != "" {
		all = append(all, problem.SharedConfiguration.New(problem.Warning, id+" copy", "Router %s: %s", id, x.copyFault).Advising(x.copyRemedy))
	}
	if x.serial() == 0 {
		effect := "serves its clients without the shared sections"
		if x.hold.active() {
			effect = "makes its clients wait"
		}
		missing := problem.SharedConfiguration.New(problem.Critical, id+" missing", "Router %s has no shared file, and %s", id, effect)
		if len(all) > 0 {
			missing.Remedy = all[0].Remedy
		} else if x.follower.Role == shared.Hub {
			missing.Remedy = "run qdmanage apply with the shared file, or connect this hub to one that has it"
		}
		all = append(all, missing)
	}
	return all
}

// SharedReport returns the state of the router's shared text. Its fault omits the sections that are not applied.
func (s *Server) SharedReport() (r management.SharedReport) {
	for _, p := range slices.Backward(s.sharedProblems()) {
		if p.Severity > problem.Info {
			r.Fault = p.Text
		}
	}
	x := &s.shared
	x.mu.Lock()
	defer x.mu.Unlock()
	v := x.version()
	r.IsConfigured, r.Serial, r.Digest = x.configured, v.Serial, v.Digest
	if x.follower != nil {
		r.Refused, r.LacksCopy = x.follower.Refusal().Serial, !x.copyFailedAt.IsZero()
	}
	return r
}

// SharedStatus returns the main parts of [Server.SharedReport].
func (s *Server) SharedStatus() (serial int64, fault string, configured bool) {
	r := s.SharedReport()
	return r.Serial, r.Fault, r.IsConfigured
}

// sharedSamples returns the metrics of the rollout. They have only the class of a refusal, because
// its text quotes the shared file, and /metrics needs no login.
func (s *Server) sharedSamples() []web.Sample {
	x := &s.shared
	x.mu.Lock()
	defer x.mu.Unlock()
	if !x.configured {
		return nil
	}
	samples := []web.Sample{{Name: "qdr_shared_configuration_serial", Help: "serial of the shared file that the router has applied; 0 while it has none", Value: float64(x.version().Serial)}}
	if x.follower == nil || x.follower.Refusal().Serial == 0 {
		return samples
	}
	refusal, reason := x.follower.Refusal(), "invalid"
	if refusal.Conflict {
		reason = "conflict"
	}
	return append(samples, web.Sample{Name: "qdr_shared_configuration_refused_serial", Labels: [][2]string{{"reason", reason}}, Value: float64(refusal.Serial),
		Help: "serial of a newer shared file that the router has refused, as invalid for its own file or in conflict with its running entities; absent if there is none"})
}
