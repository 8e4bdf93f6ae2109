package testnet

import (
	"strings"
)

// ConfSection returns a configuration section with attributes of the form "name: value".
func ConfSection(kind string, attributes ...string) string {
	return kind + " {\n    " + strings.Join(attributes, "\n    ") + "\n}\n"
}

// Distributions configures an address prefix for each distribution that delivers messages.
const Distributions = `
address {
    prefix: closest
    distribution: closest
}
address {
    prefix: balanced
    distribution: balanced
}
address {
    prefix: multicast
    distribution: multicast
}
`
