package management

import (
	"slices"
	"strconv"
	"time"

	"qdrouter/amqp"
	"qdrouter/router"
)

// A routerView is the data behind the core view of the router entity.
type routerView struct {
	router.RouterStats
	router.Failures
	id, mode, version, metadata string
	defaultDistribution         string
	workers                     int64
	evictedEvents               uint64 // events evicted from the history
	stateFile, stateFileError   string
	shared                      SharedReport
	sharedFailed                int64
}

var routerColumns = columns[routerView]{
	"name":                            func(r *routerView) any { return r.id },
	"identity":                        func(*routerView) any { return "1" },
	"id":                              func(r *routerView) any { return r.id },
	"type":                            func(*routerView) any { return longRouter },
	"mode":                            func(r *routerView) any { return r.mode },
	"area":                            func(*routerView) any { return area },
	"version":                         func(r *routerView) any { return r.version },
	"metadata":                        func(r *routerView) any { return orNull(r.metadata) },
	"defaultDistribution":             func(r *routerView) any { return r.defaultDistribution },
	"addrCount":                       func(r *routerView) any { return r.AddrCount },
	"linkCount":                       func(r *routerView) any { return r.LinkCount },
	"nodeCount":                       func(r *routerView) any { return r.NodeCount },
	"linkRouteCount":                  func(r *routerView) any { return r.LinkRouteCount },
	"autoLinkCount":                   func(r *routerView) any { return r.AutoLinkCount },
	"connectionCount":                 func(r *routerView) any { return r.ConnectionCount },
	"presettledDeliveries":            func(r *routerView) any { return r.Presettled },
	"droppedPresettledDeliveries":     func(r *routerView) any { return r.DroppedPresettled },
	"acceptedDeliveries":              func(r *routerView) any { return r.Accepted },
	"rejectedDeliveries":              func(r *routerView) any { return r.Rejected },
	"releasedDeliveries":              func(r *routerView) any { return r.Released },
	"modifiedDeliveries":              func(r *routerView) any { return r.Modified },
	"deliveriesDelayed1Sec":           func(r *routerView) any { return r.Delayed1Sec },
	"deliveriesDelayed10Sec":          func(r *routerView) any { return r.Delayed10Sec },
	"deliveriesStuck":                 func(r *routerView) any { return r.Stuck },
	"deliveriesIngress":               func(r *routerView) any { return r.Ingress },
	"deliveriesEgress":                func(r *routerView) any { return r.Egress },
	"deliveriesTransit":               func(r *routerView) any { return r.Transit },
	"deliveriesIngressRouteContainer": func(r *routerView) any { return r.IngressRouteContainer },
	"deliveriesEgressRouteContainer":  func(r *routerView) any { return r.EgressRouteContainer },
	"deliveriesRedirectedToFallback":  func(r *routerView) any { return r.RedirectedToFallback },
	"linksBlocked":                    func(r *routerView) any { return r.LinksBlocked },
	"uptimeSeconds":                   func(r *routerView) any { return r.UptimeSeconds },
	"workerThreads":                   func(r *routerView) any { return int32(r.workers) },
	"memoryUsage": func(r *routerView) any {
		if r.MemoryUsage == 0 {
			return nil // unknown
		}
		return r.MemoryUsage
	},
	"messageMemoryLimit":      func(r *routerView) any { return r.MessageMemoryLimit },
	"slowConsumerSettlements": func(r *routerView) any { return r.SlowConsumerSettlements },
	"messageMemoryUsed":       func(r *routerView) any { return r.MessageMemoryUsed },
	"residentMemoryUsage": func(r *routerView) any {
		if r.ResidentMemory == 0 {
			return nil // unknown
		}
		return r.ResidentMemory
	},
	"linksRefused":       func(r *routerView) any { return r.LinksRefused },
	"connectionsRefused": func(r *routerView) any { return r.ConnectionsRefused },
	"connectionsFailed":  func(r *routerView) any { return r.ConnectionsFailed },
	"recentFailures":     func(r *routerView) any { return recentFailures(r.Recent) },
	"eventsForgotten":    func(r *routerView) any { return r.evictedEvents },
	"stateFile":          func(r *routerView) any { return orNull(r.stateFile) },
	"stateFileError":     func(r *routerView) any { return orNull(r.stateFileError) },
	"clockMs":            func(*routerView) any { return time.Now().UnixMilli() },
	"sharedSerial":       func(r *routerView) any { return serialOrNull(r.shared.Serial, r.shared.IsConfigured) },
	"sharedFailedSerial": func(r *routerView) any { return serialOrNull(r.sharedFailed, r.sharedFailed > 0) },
	"sharedDigest":       func(r *routerView) any { return orNull(r.shared.Digest) },
	"sharedError":        func(r *routerView) any { return orNull(r.shared.Fault) },
}

func serialOrNull(serial int64, isSet bool) any {
	if !isSet {
		return nil
	}
	return uint64(serial)
}

// recentFailures converts the recent refusals and failures to a list of maps, newest first.
func recentFailures(recent []router.Failure) amqp.List {
	list := amqp.List{}
	for _, f := range slices.Backward(recent) {
		entry := amqp.Map{
			{Key: "time", Value: f.Time.UTC().Format(time.RFC3339)},
			{Key: "count", Value: f.Count},
			{Key: "what", Value: f.What},
			{Key: "reason", Value: f.Reason},
		}
		if f.ConnectionID > 0 {
			entry = append(entry, amqp.MapEntry{Key: "connectionId", Value: strconv.FormatUint(f.ConnectionID, 10)})
		}
		for _, e := range []struct{ key, text string }{
			{"where", f.Where}, {"host", f.Host}, {"container", f.Container}, {"user", f.User},
			{"linkName", f.Link}, {"linkDir", f.Direction}, {"address", f.Address},
		} {
			entry = appendIfSet(entry, e.key, e.text)
		}
		list = append(list, entry)
	}
	return list
}

// area is the only routing area.
const area = "0"

// routerRows returns the core view of the router entity, with its live counters (MG 3).
func routerRows(a *Agent, _ viewer) table {
	settings := a.router.config
	stats := a.core.Stats()
	_, forgotten := a.core.Events()
	stateFile, stateFileError := a.server.StateFile()
	shared, sharedFailed := a.sharedReport()
	return &snapshot[routerView]{[]routerView{{
		RouterStats:         stats,
		Failures:            a.core.Failures(),
		id:                  a.routerID,
		mode:                settings.Str("mode"),
		version:             a.version,
		metadata:            settings.Str("metadata"),
		defaultDistribution: settings.Str("defaultDistribution"),
		workers:             settings.Int("workerThreads"),
		evictedEvents:       forgotten,
		stateFile:           stateFile,
		stateFileError:      stateFileError,
		shared:              shared,
		sharedFailed:        sharedFailed,
	}}, routerColumns}
}

// reloadedRouterAttributes are the settings of the router section that a reload applies. The server applies messageMemory.
var reloadedRouterAttributes = []string{"messageMemory", "queuePlacement"}

// refreshRouter adds the router's id, area, host name and reloaded settings to attrs, its configuration view. The counters are
// set to 0: old clients compare them with the rows of a query that shows no live types (MG 4.2).
func refreshRouter(a *Agent, _ *entity, attrs map[string]any) {
	attrs["id"] = a.routerID
	attrs["area"] = area
	attrs["hostName"] = a.hostName
	for _, name := range reloadedRouterAttributes {
		delete(attrs, name)
		if s := a.currentConfig.Router().Str(name); s != "" {
			attrs[name] = s
		}
	}
	for _, counter := range []string{"addrCount", "linkCount", "nodeCount"} {
		attrs[counter] = int64(0)
	}
}

// nodeRows returns the routers of the network, including this one (MG 7.14).
func nodeRows(a *Agent, _ viewer) table {
	nodes := a.core.Nodes()
	name := func(n *router.NodeInfo) any { return "router.node/" + n.ID }
	atLeast := func(least, v int64) any {
		if v < least {
			return nil
		}
		return toAMQP(v)
	}
	return &snapshot[router.NodeInfo]{nodes, columns[router.NodeInfo]{
		"identity":        name,
		"name":            name,
		"type":            func(*router.NodeInfo) any { return longNode },
		"id":              func(n *router.NodeInfo) any { return n.ID },
		"protocolVersion": func(n *router.NodeInfo) any { return toAMQP(n.ProtocolVersion) },
		"instance":        func(n *router.NodeInfo) any { return toAMQP(n.Instance) },
		"linkState":       func(n *router.NodeInfo) any { return stringList(n.LinkState) },
		"nextHop":         func(n *router.NodeInfo) any { return orNull(n.NextHop) },
		"address":         func(n *router.NodeInfo) any { return n.Address },
		"index":           func(n *router.NodeInfo) any { return toAMQP(n.Index) },
		"routerLink":      func(n *router.NodeInfo) any { return atLeast(0, n.RouterLink) },
		"cost":            func(n *router.NodeInfo) any { return atLeast(0, n.Cost) },
		"lastTopoChange":  func(n *router.NodeInfo) any { return atLeast(1, n.LastTopoChange) },
		"validOrigins": func(n *router.NodeInfo) any { // computed on demand, because each row can list every router
			var ids []string
			for i := 1; i < len(nodes); i++ {
				if n.Origins.Has(int(nodes[i].Index)) {
					ids = append(ids, nodes[i].ID)
				}
			}
			slices.Sort(ids)
			return stringList(ids)
		},
	}}
}

// getMgmtNodes answers GET-MGMT-NODES with the addresses of the network's agents, in the form that old clients parse (MG 4.9).
func getMgmtNodes(a *Agent, _ *Request) (any, error) {
	var addresses []string
	for _, n := range a.core.Nodes() {
		addresses = append(addresses, "amqp:/_topo/"+area+"/"+n.ID+"/$management")
	}
	return stringList(addresses), nil
}
