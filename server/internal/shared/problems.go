package shared

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"qdrouter/internal/access"
	"qdrouter/internal/problem"
)

// Problems returns why the router with this id may lack the newest text, the most specific first.
func (f *Follower) Problems(id string, now time.Time) (all []problem.Problem) {
	add := func(severity problem.Severity, subject, remedy, format string, args ...any) {
		all = append(all, problem.SharedConfiguration.New(severity, subject, format, args...).Advising(remedy))
	}
	if r := f.Refusal(); r.Serial > 0 {
		add(problem.Warning, id+" refused", "publish a corrected shared file; or correct this router's own file or entities, and reload it",
			"Router %s has refused serial %d of the shared file, and %s: %s", id, r.Serial, f.describeHeld(), r.Reason)
	}
	var silent []string
	for _, s := range f.sources {
		remedy := "give every source the same shared file, with a higher serial than any router has, and reload them"
		if f.Role != Unlisted {
			remedy = "check that the hubs reach each other; if all of them have lost their newest text, run qdmanage apply with a higher --serial"
		}
		switch {
		case s.silentFor(now) >= silenceLimit, s.offered.Serial == 0 && f.held.Serial == 0:
			silent = append(silent, s.id)
		case s.offered.Serial == 0 || s.offered == f.held:
		case f.Wants(s.offered) && now.Sub(cmp.Or(f.fetchingSince, now)) >= silenceLimit:
			add(problem.Warning, id+" behind", "check whether the path from the source is congested",
				"Router %s has asked %s for serial %d of the shared file, which has not arrived, and %s", id, s.id, s.offered.Serial, f.describeHeld())
		case s.offered.Serial < f.held.Serial && (f.Role == Hub || (f.Role == Site && f.isConfirmed(now))):
			// A hub that is behind catches up from the others, or reports that itself.
		case s.offered.Serial < f.held.Serial:
			add(problem.Warning, "source "+s.id, remedy,
				"Source %s offers serial %d of the shared file, but other routers already have serial %d, and keep it", s.id, s.offered.Serial, f.held.Serial)
		case s.offered.Serial == f.held.Serial:
			add(problem.Warning, "source "+s.id, remedy,
				"Source %s offers another text with serial %d than other routers have, and they keep theirs", s.id, f.held.Serial)
		}
	}
	remedy := "check that the source is running and reachable, that its sharedConfiguration section sets file, and that policy allows that address"
	if f.Role != Unlisted {
		remedy = "check that the hubs are running and reachable, and that qdmanage apply has given them a shared file that lists this router"
	}
	switch {
	case len(silent) < len(f.sources):
	case f.Role == Unlisted:
		add(problem.Warning, id+" cut off", remedy, "No source of the shared file answers router %s, which %s. If policy restricts the router, its targets must include %s",
			id, f.describeHeld(), strings.Join(addressesOf(silent), ", "))
		return all
	case f.Role == Hub && len(silent) == 0: // it is the only hub, or has no text
	default:
		add(problem.Warning, id+" cut off", remedy, "No hub answers the requests of router %s for the shared file. The router %s", id, f.describeHeld())
		return all
	}
	for _, source := range silent {
		add(problem.Info, "source "+source, remedy, "Source %s of the shared file does not answer at %s", source, access.InteriorConfiguration(source))
	}
	return all
}

// isConfirmed reports whether a source that still answers offers the text in force, or a later one.
func (f *Follower) isConfirmed(now time.Time) bool {
	return slices.ContainsFunc(f.sources, func(s *sourceState) bool { return s.offered.Serial >= f.held.Serial && s.silentFor(now) < silenceLimit })
}

func (f *Follower) describeHeld() string {
	if f.held.Serial == 0 {
		return "has no usable copy"
	}
	return fmt.Sprintf("keeps serial %d", f.held.Serial)
}

func addressesOf(sources []string) (addresses []string) {
	for _, id := range sources {
		addresses = append(addresses, access.InteriorConfiguration(id))
	}
	return addresses
}
