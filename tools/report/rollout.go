package report

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"unicode"
	"unicode/utf8"

	"qdrouter/internal/base/safetext"
	"qdrouter/management/client"
	"qdrouter/management/client/compare"
)

// A rolloutState says whether a router has a shared file. The order is that of the report.
type rolloutState int

const (
	rolloutApplied rolloutState = iota
	rolloutMissing
	rolloutUnconfigured
	rolloutUnsupported
	rolloutUnknown
)

// rolloutStates has each state's value in JSON, which is a stable interface, and its heading.
var rolloutStates = [...]struct{ value, heading string }{
	rolloutApplied:      {"applied", "serial"},
	rolloutMissing:      {"missing", "no shared file yet"},
	rolloutUnconfigured: {"unconfigured", "no sharedConfiguration section"},
	rolloutUnsupported:  {"unsupported", "Qpid Dispatch, without shared files"},
	rolloutUnknown:      {"unknown", "not reached"},
}

// A rolloutEntry is one router's part in the rollout of the shared file.
type rolloutEntry struct {
	router string
	state  rolloutState
	serial int64  // 0 unless the state is rolloutApplied
	fault  string // the router's sharedError, or why it was not reached

	digest                 string
	failedSerial           int64 // the router's sharedFailedSerial; 0 = none
	isOffline, isForbidden bool  // why the router was not reached
}

// ErrRolloutFailed says that a report has found a refused text or a failed section, or has waited in vain.
var ErrRolloutFailed = errors.New("the shared file is not in force")

// Rollout prints which serial of the shared file each router of the network has, including the edge
// routers, and why a router may lack the newest. It returns [ErrRolloutFailed] if a router has refused a text or a section.
func Rollout(ctx context.Context, open Open, agent string, opts Options, out io.Writer) error {
	s, err := newSurvey(ctx, open, agent, opts)
	if err != nil {
		return err
	}
	entries := askEach(opts, s.routers, (*routerView).readRollout)
	missed := s.missedRouters(entries, readFleet(s.routers, entries, fleet{}))
	if err := ctx.Err(); err != nil {
		return err
	}
	listed := map[string]bool{}
	for _, e := range entries {
		listed[e.router] = true
	}
	for _, r := range missed {
		if !listed[r.id] {
			listed[r.id], entries = true, append(entries, r.rolloutEntry())
		}
	}
	if entries = sortedRollout(entries); opts.JSON {
		err = writeRolloutJSON(entries, opts, out)
	} else {
		printRollout(entries, out)
	}
	if err == nil && slices.ContainsFunc(entries, func(e rolloutEntry) bool { return e.failedSerial > 0 }) {
		return ErrRolloutFailed
	}
	return err
}

func sortedRollout(entries []rolloutEntry) []rolloutEntry {
	slices.SortFunc(entries, func(a, b rolloutEntry) int {
		return cmp.Or(cmp.Compare(a.state, b.state), cmp.Compare(b.serial, a.serial), cmp.Compare(a.router, b.router))
	})
	return entries
}

func (r unreachableRouter) rolloutEntry() rolloutEntry {
	return rolloutEntry{router: r.id, state: rolloutUnknown, fault: r.reason, isOffline: r.offline, isForbidden: r.forbidden}
}

// maxFaultBytes limits one router's error, because a site is not trusted.
const maxFaultBytes = 4096

// readRollout is askRollout, except that it cuts a long error. That may be the router's sharedError or its refusal of the query.
func (p *routerView) readRollout() rolloutEntry {
	e := p.askRollout()
	if len(e.fault) > maxFaultBytes {
		e.fault = fmt.Sprintf("%s... (%d bytes in all)", safetext.Truncate(e.fault, maxFaultBytes), len(e.fault))
	}
	return e
}

// askRollout asks the router for its serial. Qpid Dispatch omits the attributes that it lacks (MG 4.2).
func (p *routerView) askRollout() rolloutEntry {
	var found *rows
	err := p.failure
	if err == nil {
		found, err = p.query("router", []string{"uptimeSeconds", "sharedSerial", "sharedError", "sharedFailedSerial", "sharedDigest"}, 0)
	}
	if err != nil && compare.IsForbidden(err) {
		return forbiddenRouter(p.router).rolloutEntry()
	} else if err != nil {
		return silentRouter(p.router, err).rolloutEntry()
	}
	self := found.first()
	e := rolloutEntry{router: p.router, serial: self.number("sharedSerial"), fault: self.text("sharedError"),
		failedSerial: self.number("sharedFailedSerial"), digest: self.text("sharedDigest")}
	switch {
	case !found.has("sharedSerial"):
		e.state = rolloutUnsupported
	case self.get("uptimeSeconds") == nil: // a tenant gets null for all but the router's name and version
		e.state, e.fault, e.isForbidden = rolloutUnknown, "this user needs management rights for the whole router", true
	case self.get("sharedSerial") == nil:
		e.state = rolloutUnconfigured
	case e.serial == 0:
		e.state = rolloutMissing
	}
	return e
}

// missedRouters returns the routers that the survey could not reach, and then those that must be listed unless they have answered.
// A survey finds only the connected edge routers, so a rollout would otherwise look complete while a site is away. entries has the
// answers of the survey's routers.
func (s *survey) missedRouters(entries []rolloutEntry, roster fleet) []unreachableRouter {
	var witnesses []compare.Witness
	for i, p := range s.routers {
		if p.edge || entries[i].state >= rolloutUnsupported { // a query would make a site watch all brokers
			continue
		}
		var w compare.Witness
		if !slices.ContainsFunc(witnesses, func(w compare.Witness) bool { return w.KnownBrokers != nil }) { // each interior router knows them all
			w.KnownBrokers = p.tableOrNil("knownBroker", compare.KnownBrokerAttributes)
		}
		if entries[i].serial > 0 {
			w.Events = p.tableOrNil("event", compare.DepartureAttributes)
		}
		witnesses = append(witnesses, w)
	}
	missed := slices.Clone(s.unreachable)
	for _, id := range compare.Expected(slices.Concat(roster.hubs, roster.sites), witnesses, s.opts.Now()) {
		missed = append(missed, unreachableRouter{id: id, reason: "it has stopped or is disconnected", offline: true})
	}
	return missed
}

func (p *routerView) tableOrNil(entityType string, attributes []string) *client.Table {
	if found, err := p.queryIfAllowed(entityType, attributes...); err == nil {
		return found.Table
	}
	return nil
}

func writeRolloutJSON(entries []rolloutEntry, opts Options, out io.Writer) error {
	routers := []any{}
	for _, e := range entries {
		var serial, fault any
		if e.state <= rolloutMissing {
			serial = e.serial
		}
		if e.fault != "" {
			fault = e.fault
		}
		routers = append(routers, client.Map{
			{Key: "id", Value: e.router}, {Key: "state", Value: rolloutStates[e.state].value},
			{Key: "sharedSerial", Value: serial}, {Key: "error", Value: fault},
		})
	}
	return writeDocument(out, false, "rollout", opts, client.Map{{Key: "routers", Value: routers}})
}

// maxFaultsShown is how many different errors are printed for one serial or state.
const maxFaultsShown = 5

// printRollout prints a line for each serial or state of the sorted entries, and their errors below it.
func printRollout(entries []rolloutEntry, out io.Writer) {
	for _, group := range groupEntries(entries, rolloutEntry.heading) {
		fmt.Fprintf(out, "%s: %s\n", group[0].heading(), nameRouters(group))
		faulty := slices.DeleteFunc(group, func(e rolloutEntry) bool { return e.fault == "" })
		faults := groupEntries(faulty, func(e rolloutEntry) string { return withoutWord(e.fault, e.router) })
		for _, alike := range faults[:min(len(faults), maxFaultsShown)] {
			fmt.Fprintf(out, "  %s: %s\n", escapeInvisible(alike[0].router), escapeInvisible(alike[0].fault))
			if len(alike) > 1 {
				fmt.Fprintf(out, "    likewise %s\n", nameRouters(alike[1:]))
			}
		}
		if len(faults) > maxFaultsShown {
			fmt.Fprintf(out, "  other errors at %s\n", nameRouters(slices.Concat(faults[maxFaultsShown:]...)))
		}
	}
}

func (e rolloutEntry) heading() string {
	if e.state == rolloutApplied {
		return fmt.Sprint(rolloutStates[e.state].heading, " ", e.serial)
	}
	return rolloutStates[e.state].heading
}

// groupEntries returns the entries of each key, in the order in which the keys first occur.
func groupEntries(entries []rolloutEntry, keyOf func(rolloutEntry) string) (groups [][]rolloutEntry) {
	place := map[string]int{}
	for _, e := range entries {
		key := keyOf(e)
		if _, seen := place[key]; !seen {
			place[key], groups = len(groups), append(groups, nil)
		}
		groups[place[key]] = append(groups[place[key]], e)
	}
	return groups
}

// nameRouters counts the routers of entries, and names the first of them.
func nameRouters(entries []rolloutEntry) string {
	var ids []string
	for _, e := range entries {
		ids = append(ids, escapeInvisible(e.router))
	}
	noun := "routers"
	if len(ids) == 1 {
		noun = "router"
	}
	return fmt.Sprintf("%d %s (%s)", len(ids), noun, listRouters(ids, maxRoutersShown))
}

// withoutWord removes word from text, except where it is part of a longer word. An error names its
// router and that router's queues, so the same error has another text at each router.
func withoutWord(text, word string) string {
	inWord := func(r rune) bool { return unicode.IsLetter(r) || unicode.IsDigit(r) }
	parts := strings.Split(text, word)
	for i := 1; i < len(parts); i++ {
		before, _ := utf8.DecodeLastRuneInString(parts[i-1])
		after, _ := utf8.DecodeRuneInString(parts[i])
		if inWord(before) || inWord(after) {
			parts[i] = word + parts[i]
		}
	}
	return strings.Join(parts, "")
}
