package config

import (
	"slices"
	"strings"
)

// columnOrder lists the columns of 1.19's rows in 1.19's order (MG 4.2). Do not extend it: newer columns follow these, in schema
// order.
var columnOrder = map[string]string{
	"router": "name identity id type mode area version metadata addrCount linkCount nodeCount linkRouteCount autoLinkCount " +
		"connectionCount presettledDeliveries droppedPresettledDeliveries acceptedDeliveries rejectedDeliveries " +
		"releasedDeliveries modifiedDeliveries deliveriesDelayed1Sec deliveriesDelayed10Sec deliveriesStuck deliveriesIngress " +
		"deliveriesEgress deliveriesTransit deliveriesIngressRouteContainer deliveriesEgressRouteContainer " +
		"deliveriesRedirectedToFallback linksBlocked uptimeSeconds memoryUsage workerThreads",
	"router.config.address": "name identity type prefix distribution waypoint ingressPhase egressPhase pattern priority fallback",
	"router.config.linkRoute": "name identity type prefix distribution connection containerId direction dir operStatus pattern " +
		"addExternalPrefix delExternalPrefix",
	"router.config.autoLink": "name identity type address addr direction dir phase connection containerId externalAddress " +
		"externalAddr linkRef operStatus lastError fallback",
	"router.config.exchange": "name identity address phase alternateAddress alternatePhase matchMethod bindingCount " +
		"receivedCount droppedCount forwardedCount divertedCount",
	"router.config.binding": "name identity exchangeName bindingKey nextHopAddress nextHopPhase matchedCount",
	"router.link": "name identity type linkName linkType linkDir owningAddr capacity peer undeliveredCount unsettledCount " +
		"deliveryCount connectionId adminStatus operStatus presettledCount droppedPresettledCount acceptedCount rejectedCount " +
		"releasedCount modifiedCount deliveriesDelayed1Sec deliveriesDelayed10Sec deliveriesStuck ingressHistogram priority " +
		"settleRate creditAvailable zeroCreditSeconds",
	"router.address": "name identity type key distribution inProcess subscriberCount remoteCount containerCount " +
		"remoteHostRouters deliveriesIngress deliveriesEgress deliveriesTransit deliveriesToContainer deliveriesFromContainer " +
		"deliveriesEgressRouteContainer deliveriesIngressRouteContainer transitOutstanding trackedDeliveries priority " +
		"deliveriesRedirectedToFallback",
	"connection": "name identity host role protocol dir container sasl isAuthenticated user isEncrypted sslProto sslCipher " +
		"properties sslSsf tenant type ssl opened active adminStatus operStatus uptimeSeconds lastDlvSeconds enableProtocolTrace",
	"router.connection.linkRoute": "name identity type pattern direction containerId",
}

// Column returns the attribute behind the named column of a row or report, or nil. The attribute may be an Unlisted one, which
// 1.19's schema lacks.
func (t *EntityType) Column(name string) *Attribute {
	for _, attributes := range [][]Attribute{t.Unlisted, t.all} {
		for i := range attributes {
			a := &attributes[i]
			if a.Name == name || a.DeprecationName == name {
				return a
			}
		}
	}
	return nil
}

// columns lists the columns of a type's rows.
func columns(t *EntityType) []Column {
	if t.HeldBy != HeldByCore && t.HeldBy != HeldByBoth {
		return nil
	}
	order, old := columnOrder[t.Name]
	if !old {
		order = "name identity type"
	}
	names := strings.Fields(order)
	for _, a := range t.Attributes {
		if a.Wire != "" && !slices.Contains(names, a.Name) {
			names = append(names, a.Name)
		}
	}
	var columns []Column
	for _, name := range names {
		a := t.Column(name)
		if a == nil || a.Wire == "" {
			panic("config: " + t.Name + " has no attribute for its column " + name)
		}
		columns = append(columns, Column{name, a.Wire, a.Nullable})
	}
	return columns
}
