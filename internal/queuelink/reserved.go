package queuelink

import (
	"strings"

	"qdrouter/address"
)

// The names of a broker's internal records start with one of these.
const (
	InternalPrefix = "$qd."
	counterPrefix  = "\x00" // for the counters of replication bridges; see package replica
)

// ReservedPrefix returns the reserved prefix that name starts with, or "". A new queue or topic
// cannot have such a name.
func ReservedPrefix(name string) string {
	for _, prefix := range []string{InternalPrefix, counterPrefix} {
		if strings.HasPrefix(address.Plain(name), prefix) {
			return prefix
		}
	}
	return ""
}

// Coordinator is the address under which link routes match a transaction coordinator (RT E36).
const Coordinator = "$coordinator"

// EdgeServicePrefix starts the addresses of the services that interior routers provide to edge
// routers.
const EdgeServicePrefix = "_$qd."

// IsRouterName reports whether routers give a name a meaning of their own. No template covers such
// a name.
func IsRouterName(name string) bool {
	if name == "" || (name[0] != '$' && name[0] != '_') {
		return false
	}
	switch name {
	case "$management", "$_management_internal", Coordinator, AnyTopic:
		return true
	}
	return address.IsGlobal(name) || Reserved(name) || IsRecord(name) || strings.HasPrefix(name, EdgeServicePrefix)
}
