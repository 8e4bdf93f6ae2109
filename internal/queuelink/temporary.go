package queuelink

import (
	"strings"

	"qdrouter/address"
	"qdrouter/amqp"
)

// The capabilities with which a dynamic terminus asks for a node that keeps messages (QUEUE 8).
const (
	TemporaryQueue amqp.Symbol = "temporary-queue"
	TemporaryTopic amqp.Symbol = "temporary-topic"
)

// TemporaryName returns the address of a temporary queue or topic. It names the host, so every router can use it at once. Like any
// dynamic target, it has one word after the prefix. unique must not contain '~'.
func TemporaryName(unique string, topic bool, host Host) string {
	kind := "~q~"
	if topic {
		kind = "~t~"
	}
	return address.Temporary + unique + kind + string(host)
}

// ParseTemporaryName reads the result of [TemporaryName].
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
