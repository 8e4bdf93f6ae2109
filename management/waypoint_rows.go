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
	DeleteWaypointRow(broker, name string, row directory.WaypointRows)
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
		k.derive(rows, view.HostedWaypoints(from.space, queues...), a.indexOf(k))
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
	if queues := a.queuesOfRow(text); attribute != "identity" && queues != nil {
		return a.withDerived(k, from, nil, queues...)
	}
	return storedTable{}
}

// queuesOfRow returns the queues whose waypoints might have an object with a name.
func (a *Agent) queuesOfRow(name string) []string {
	rest, ok := strings.CutPrefix(name, waypointPrefix)
	if !ok {
		return nil
	}
	queues := []string{rest}
	for _, e := range a.brokers() { // both a broker and a queue may have slashes in their names
		if link, ok := strings.CutPrefix(rest, e.Str("name")+"/"); ok {
			queues = append(queues, link[:max(0, strings.LastIndex(link, "/"))])
		}
	}
	return queues
}

// withDerivedDelete extends the operations of a type with derived rows. A deleted object, whether it was derived or not, is not
// derived again.
func withDerivedDelete(ops map[string]coreOp) map[string]coreOp {
	deleteObject := ops[opDelete]
	ops[opDelete] = func(a *Agent, k *entityKind, req *Request) (any, error) {
		if req.internal {
			return deleteObject(a, k, req)
		}
		rows, row, err := findCoreRow(a, k, req)
		if err != nil {
			return nil, err
		}
		if _, exists := a.indexOf(k).byIdentity[scalarText(rows.Value(row, "identity"))]; exists {
			if _, err := deleteObject(a, k, req); err != nil {
				return nil, err
			}
		}
		a.deleteDerived(k, scalarText(rows.Value(row, "name")))
		return nil, nil
	}
	return ops
}

func (a *Agent) deleteDerived(k *entityKind, name string) {
	view, ok := a.core.(waypointView)
	queues := a.queuesOfRow(name)
	if !ok || queues == nil {
		return
	}
	for _, w := range view.HostedWaypoints("", queues...) {
		rows := map[string]directory.WaypointRows{
			waypointLinkName(w.Broker, w.Name, "out"): directory.OutRow, waypointLinkName(w.Broker, w.Name, "in"): directory.InRow,
		}
		if k.Name == "router.config.address" {
			rows = map[string]directory.WaypointRows{waypointPrefix + w.Name: directory.AddressRow}
		}
		if row, ok := rows[name]; ok {
			view.DeleteWaypointRow(w.Broker, w.Name, row)
		}
	}
}

// deriveAutoLinks is entityKind.derive for autolinks.
func deriveAutoLinks(rows table, waypoints []directory.Waypoint, existing *objectIndex) {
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
		if created[name] || existing.byName[name] != nil {
			return
		}
		al := linkroute.AutoLink{ID: derivedIdentity(name), Name: name, Address: w.Name, Direction: direction, Phase: phase, ContainerID: w.Broker, Status: "inactive"}
		if w.Active {
			al.Status, al.Link = "active", al.ID // scripts count the cells of qdstat's row
		}
		t.rows = append(t.rows, al)
	}
	for _, w := range waypoints {
		if w.Out && w.Deleted&directory.OutRow == 0 {
			add(w, "out", w.Ingress)
		}
		if w.In && w.Deleted&directory.InRow == 0 {
			add(w, "in", w.Egress)
		}
	}
}

// deriveAddressConfigs is entityKind.derive for address configurations. The shards of a queue share one.
func deriveAddressConfigs(rows table, waypoints []directory.Waypoint, existing *objectIndex) {
	t := rows.(*snapshot[router.AddressConfig])
	t.rows = slices.Grow(t.rows, len(waypoints))
	for i, w := range waypoints {
		name := waypointPrefix + w.Name
		if w.Configured || w.Deleted&directory.AddressRow != 0 || existing.byName[name] != nil || (i > 0 && waypoints[i-1].Name == w.Name) {
			continue
		}
		t.rows = append(t.rows, router.AddressConfig{
			ID: derivedIdentity(name), Name: name, Pattern: address.Trim(w.Name), Distribution: router.Balanced,
			IngressPhase: w.Ingress, EgressPhase: w.Egress, Priority: -1,
		})
	}
}
