package testnet

import (
	"fmt"
	"slices"

	"qdrouter/tests/internal/rig"
)

// BrokerConnector returns the configuration of a connector to a broker.
func BrokerConnector(name, port string) string {
	return fmt.Sprintf("connector {\n    name: %s\n    role: route-container\n    host: 127.0.0.1\n    port: %s\n    saslMechanisms: ANONYMOUS\n}\n", name, port)
}

// AutoLinkSection returns the configuration of an autolink on the named connection.
func AutoLinkSection(direction string, phase int, connection, external string) string {
	return fmt.Sprintf("autoLink {\n    address: q\n    direction: %s\n    phase: %d\n    connection: %s\n    externalAddress: %s\n}\n",
		direction, phase, connection, external)
}

// WaitAutoLinks waits until a router's autolinks have the given states, such as "in 1 active".
func (n *Network) WaitAutoLinks(id string, want ...string) {
	n.T.Helper()
	var got []string
	rig.Eventually(n.T, Patience, func() bool {
		got = nil
		for _, row := range n.Query(id, "router.config.autoLink", "direction", "phase", "operStatus", "lastError") {
			text := fmt.Sprint(row["direction"], " ", row["phase"], " ", row["operStatus"])
			if row["operStatus"] == "failed" {
				text += fmt.Sprint(" ", row["lastError"])
			}
			got = append(got, text)
		}
		return slices.Equal(got, want)
	}, func() string { return fmt.Sprintf("the autolinks of %s are %q, want %q", id, got, want) })
}
