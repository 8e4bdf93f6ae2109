package queuelink

import (
	"fmt"
	"strings"

	"qdrouter/address"
	"qdrouter/amqp"
)

// The capabilities with which a dynamic terminus asks for a node that keeps messages (QUEUE 8).
const (
	TemporaryQueue amqp.Symbol = "temporary-queue"
	TemporaryTopic amqp.Symbol = "temporary-topic"
)

// TemporaryName returns the address of a temporary queue or topic. It contains the node's broker,
// so every router can use it at once. Like any dynamic target, it has one word after the prefix.
// unique must not contain '~'.
func TemporaryName(unique string, topic bool, host Host) string {
	kind := "~q~"
	if topic {
		kind = "~t~"
	}
	return address.Temporary + unique + kind + string(host)
}

// ParseTemporaryName parses the address of a temporary queue or topic, which names its broker; see
// [TemporaryName].
func ParseTemporaryName(name string) (host Host, topic, ok bool) {
	rest, ok := strings.CutPrefix(name, address.Temporary)
	if !ok {
		return "", false, false
	}
	_, rest, _ = strings.Cut(rest, "~")
	kind, rest, _ := strings.Cut(rest, "~")
	if (kind != "q" && kind != "t") || rest == "" || strings.ContainsAny(rest, "./") {
		return "", false, false
	}
	return Host(rest), kind == "t", true
}

// BrokerlessName returns the address of a temporary queue or topic that no broker keeps.
func BrokerlessName(unique string) string { return address.Temporary + unique + "~" }

// IsOwned reports whether a name is a result of [TemporaryName] or [BrokerlessName]. Only the
// connection that has created such a node may receive from it.
func IsOwned(name string) bool {
	return strings.HasPrefix(name, address.Temporary) && strings.Contains(name, "~")
}

// NotOwner returns the error for a receiver at a temporary node that its connection has not
// created.
func NotOwner(name string) *amqp.Error {
	return &amqp.Error{Condition: amqp.ErrCondNotFound, Description: fmt.Sprintf(
		"this connection has no temporary queue or topic %q: only the connection that has created one may receive from it", name)}
}

// IsTemporary reports whether a name is that of a temporary queue or topic.
func IsTemporary(name string) bool {
	_, _, ok := ParseTemporaryName(name)
	return ok
}
