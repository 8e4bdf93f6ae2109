package queuelink

import (
	"strings"

	"qdrouter/address"
)

// The names of a broker's internal records start with one of these.
const (
	InternalPrefix = "$qd."
	counterPrefix  = "\x00" // see package replica
)

// ReservedPrefix returns the prefix that keeps a new queue or topic from having a name, or "" if there is none.
func ReservedPrefix(name string) string {
	for _, prefix := range []string{InternalPrefix, counterPrefix} {
		if strings.HasPrefix(address.Plain(name), prefix) {
			return prefix
		}
	}
	return ""
}
