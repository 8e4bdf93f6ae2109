package management

import (
	"hash/fnv"
	"slices"
	"strconv"
	"strings"

	"qdrouter/address"
	"qdrouter/internal/directory"
	"qdrouter/linkroute"
	"qdrouter/router"
)

// Every queue is shown with the autolinks and addresses of its waypoint. Where those do not exist, their rows are derived for each
// request, so that an idle queue needs no memory for them (QUEUE 4.4).

// waypointView is the optional part of a [Core] from which the rows are derived. [router.Router] documents the methods.
type waypointView interface {
	HostedWaypoints(space string, names ...string) []directory.Waypoint
	AddressesWithWaypoints(space string, only ...string) []router.AddressInfo
}

// waypointPrefix starts the names of a waypoint's objects.
const waypointPrefix = "queue/"

func waypointLinkName(broker, queue, direction string) string {
	return waypointPrefix + broker + "/" + queue + "/" + direction
}

// firstDerivedIdentity is beyond the router's own identities. Twice its value is still exact as a JavaScript number.
const firstDerivedIdentity = 1 << 52

// derivedIdentity returns the identity of the derived object with a name. It is the same in every request.
func derivedIdentity(name string) uint64 {
	h := fnv.New64a()
	h.Write([]byte(name))
	return firstDerivedIdentity + h.Sum64()%firstDerivedIdentity
}

// shownAddresses lists the address table with the entries of all waypoints, or only the entries with the given keys.
func (a *Agent) shownAddresses(from viewer, only ...string) table {
	if view, ok := a.core.(waypointView); ok && !from.omitDerived {
		return &snapshot[router.AddressInfo]{view.AddressesWithWaypoints(from.space, only...), addressColumns}
	}
	return &snapshot[router.AddressInfo]{a.core.Addresses(only...), addressColumns}
}

// withDerived adds the derived objects of the named queues, or of all, to a table of their type. rows may be nil.
func (a *Agent) withDerived(k *entityKind, from viewer, rows table, queues ...string) table {
	if rows == nil {
		rows = k.byIdentity(a, nil)
	}
	if view, ok := a.core.(waypointView); ok && !from.omitDerived {
		existing := a.indexOf(k).byName
		k.derive(rows, view.HostedWaypoints(from.space, queues...), func(name string) bool { return existing[name] != nil || a.deletedRows[name] })
	}
	return rows
}

// derivedCandidates is candidateRows for derived objects.
func (a *Agent) derivedCandidates(k *entityKind, from viewer, attribute, text string) table {
	if k.derive == nil {
		return storedTable{}
	}
	if id, err := strconv.ParseUint(text, 10, 64); attribute == "identity" && err == nil && id >= firstDerivedIdentity {
		return a.withDerived(k, from, nil)
	}
	rest, ok := strings.CutPrefix(text, waypointPrefix)
	if attribute == "identity" || !ok {
		return storedTable{}
	}
	queues := []string{rest}
	for _, e := range a.brokers() { // both a broker and a queue may have slashes in their names
		if link, ok := strings.CutPrefix(rest, e.Str("name")+"/"); ok {
			queues = append(queues, link[:max(0, strings.LastIndex(link, "/"))])
		}
	}
	return a.withDerived(k, from, nil, queues...)
}

// deleteDerived applies a DELETE to the derived object that it selects, and reports whether there is one. Its row is all that it has.
func (a *Agent) deleteDerived(k *entityKind, req *Request) bool {
	key, err := selectorKey(req)
	if err != nil {
		return false
	}
	rows := a.derivedCandidates(k, req.viewer(), key, req.text(key))
	row, found := findRow(rows, key, req.text(key))
	if found {
		a.deletedRows[scalarText(rows.Value(row, "name"))] = true
	}
	return found
}

// forgetDeletedRows makes a later queue of the name show its whole waypoint.
func (a *Agent) forgetDeletedRows(broker, queue string) {
	queue = address.Plain(queue)
	a.withObjects(func() {
		for _, name := range []string{waypointPrefix + queue, waypointLinkName(broker, queue, "out"), waypointLinkName(broker, queue, "in")} {
			delete(a.deletedRows, name)
		}
	})
}

// deriveAutoLinks is entityKind.derive for autolinks.
func deriveAutoLinks(rows table, waypoints []directory.Waypoint, omit func(name string) bool) {
	t := rows.(*snapshot[linkroute.AutoLink])
	t.rows = slices.Grow(t.rows, 2*len(waypoints))
	created := map[string]bool{} // their own names have the queue's spelling of the address
	for _, al := range t.rows {
		if al.Waypoint {
			created[waypointLinkName(al.ContainerID, al.Address, al.Direction)] = true
		}
	}
	add := func(w directory.Waypoint, direction string, phase int) {
		name := waypointLinkName(w.Broker, w.Name, direction)
		if created[name] || omit(name) {
			return
		}
		al := linkroute.AutoLink{ID: derivedIdentity(name), Name: name, Address: w.Name, Direction: direction, Phase: phase, ContainerID: w.Broker, Status: "inactive"}
		if w.Active {
			al.Status, al.Link = "active", al.ID // scripts count the cells of qdstat's row
		}
		t.rows = append(t.rows, al)
	}
	for _, w := range waypoints {
		if w.Out {
			add(w, "out", w.Ingress)
		}
		if w.In {
			add(w, "in", w.Egress)
		}
	}
}

// deriveAddressConfigs is entityKind.derive for address configurations. The shards of a queue share one.
func deriveAddressConfigs(rows table, waypoints []directory.Waypoint, omit func(name string) bool) {
	t := rows.(*snapshot[router.AddressConfig])
	t.rows = slices.Grow(t.rows, len(waypoints))
	for i, w := range waypoints {
		name := waypointPrefix + w.Name
		if w.Configured || omit(name) || (i > 0 && waypoints[i-1].Name == w.Name) {
			continue
		}
		t.rows = append(t.rows, router.AddressConfig{
			ID: derivedIdentity(name), Name: name, Pattern: address.Trim(w.Name), Distribution: router.Balanced,
			IngressPhase: w.Ingress, EgressPhase: w.Egress, Priority: -1,
		})
	}
}
