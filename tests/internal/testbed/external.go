package testbed

import (
	"maps"

	"qdrouter/tests/internal/client"
	"qdrouter/tests/internal/standin"
)

// ExternalBroker starts a stand-in for an external broker on a free port.
func (s *Simulation) ExternalBroker(o standin.Options) *standin.Broker {
	o.Port = s.FreePort()
	return standin.New(s, s.Network, o)
}

// BrokerConnector returns the section of a connector to an external broker.
// settings may be nil.
func BrokerConnector(name string, port int, settings client.Attributes) string {
	all := client.Attributes{"name": name, "role": "route-container", "host": "127.0.0.1", "port": port}
	maps.Copy(all, settings)
	return Section("connector", all)
}

// WaypointSection returns the section that makes an address a waypoint.
func WaypointSection(prefix string) string {
	return Section("address", client.Attributes{"prefix": prefix, "waypoint": true})
}

// AutoLink returns the section of an autolink with the name CONNECTION.DIRECTION. settings may be nil.
func AutoLink(address, connection, direction string, settings client.Attributes) string {
	all := client.Attributes{"name": connection + "." + direction, "address": address, "connection": connection, "direction": direction}
	maps.Copy(all, settings)
	return Section("autoLink", all)
}

// LinkTo adds a connector to a broker, and an [AutoLink] in each direction.
func (r *Router) LinkTo(b *standin.Broker, address string, settings client.Attributes) {
	r.Sections = append(r.Sections, BrokerConnector(b.Name, b.Port, nil), AutoLink(address, b.Name, "out", settings), AutoLink(address, b.Name, "in", settings))
}
