package server

import (
	"fmt"
	"slices"

	"qdrouter/address"
	"qdrouter/broker/queue"
	"qdrouter/config"
	"qdrouter/internal/queuelink"
)

// queueWarnings returns warnings about queues that would lose messages, or that clients cannot tell apart, and about replication
// sources that any client may use. It reads names as the broker does.
func queueWarnings(cfg *config.Config) (remarks []*config.Problem) {
	warn := func(e *config.Entity, attr, format string, args ...any) {
		remarks = append(remarks, e.Problem(attr, "", e.Str("name")+": "+fmt.Sprintf(format, args...)))
	}
	type queueKey struct{ broker, address string }
	brokers, queues := map[string]*config.Entity{}, map[queueKey]*config.Entity{}
	templates := map[string]*queuelink.Templates[bool]{}
	for _, b := range cfg.Of("broker") {
		brokers[b.Str("name")], templates[b.Str("name")] = b, &queuelink.Templates[bool]{}
	}
	for _, e := range slices.Concat(cfg.Of("queueTemplate"), cfg.Of("topicTemplate")) {
		templates[e.Str("broker")].Set(e.Str("prefix"), true)
	}
	for _, e := range slices.Concat(cfg.Of("queue"), cfg.Of("topic"), cfg.Of("subscription")) {
		key := queueKey{e.Str("broker"), address.Plain(e.Str("name"))}
		if first := queues[key]; first != nil {
			warn(e, "name", "the %s '%s' has the same address, '%s': rename or remove one of them", first.Type.Name, first.Str("name"), key.address)
			continue
		}
		queues[key] = e
	}
	for _, e := range slices.Concat(cfg.Of("queue"), cfg.Of("topic")) {
		broker := e.Str("broker")
		if prefix := queuelink.ReservedPrefix(e.Str("name")); prefix != "" {
			warn(e, "name", "names that start with %q are reserved: rename it, because the broker refuses it unless it is already stored", prefix)
		}
		for _, attr := range []string{"deadLetterAddress", "expiryAddress"} {
			to := e.Str(attr)
			plain := address.Plain(to)
			if _, templated := templates[broker].Match(plain); to != "" && (attr != "deadLetterAddress" || to != queue.NoDeadLetters) && !templated && queues[queueKey{broker, plain}] == nil {
				warn(e, attr, "its broker has no queue '%s' in this file: messages for it wait until that queue exists", to)
			}
		}
	}
	remarks = append(remarks, cfg.DiscardLoops()...)
	return remarks
}
