package config

import (
	"slices"
	"strings"

	"qdrouter/address"
	"qdrouter/broker/queue"
)

// A FindQueue returns the definition of the queue at an address of one broker, or nil.
type FindQueue func(address string) *queue.Definition

// CheckDiscardLoops checks whether the deadLetterAddress or expiryAddress of the queue or topic d leads back to it. t is its entity
// type. A topic that names itself, and an expiry loop in which every queue sets a TTL, are errors. Other loops are only
// warnings, because stored definitions may have them.
func CheckDiscardLoops(t *EntityType, d *queue.Definition, find FindQueue) (warnings []*AttrError, err *AttrError) {
	for _, attr := range []string{"deadLetterAddress", "expiryAddress"} {
		loop := discardLoop(d, attr, find)
		if loop == nil {
			continue
		}
		var names []string
		for _, member := range loop {
			names = append(names, "'"+member.Name+"'")
		}
		problem := func(text string) *AttrError {
			e := attrErrorf(t, attr, "'%s': %s", attr, text)
			e.Plain = text
			return e
		}
		path := strings.Join(append(names, names[0]), " -> ")
		renewsTTL := attr == "expiryAddress" && !slices.ContainsFunc(loop, func(d *queue.Definition) bool { return !d.SetsTTL() })
		switch {
		case len(loop) == 1 && (d.Topic.Enabled || renewsTTL):
			return nil, problem("it names the " + t.Name + " itself, so those messages would be lost: name another queue, or remove it")
		case renewsTTL:
			return nil, problem("messages would expire endlessly, because every queue in the loop " + path + " has defaultTtl or maxTtl: remove one expiryAddress")
		case len(loop) == 1:
			warnings = append(warnings, problem("it names the queue itself, so it cannot discard those messages: name another queue, or remove it"))
		default:
			warnings = append(warnings, problem("it leads back to this queue ("+path+"), so messages can return here: remove it from one of these queues"))
		}
	}
	return warnings, nil
}

// discardLoop returns the queues, starting with d, through which the attribute attr leads back to d, or nil.
func discardLoop(d *queue.Definition, attr string, find FindQueue) (loop []*queue.Definition) {
	for at := d; at != nil && len(loop) < queue.MaxDiscardHops; {
		to := at.NamedDeadLetterAddress()
		if attr == "expiryAddress" {
			to = at.ExpiryAddress
		}
		if loop = append(loop, at); to == "" {
			return nil
		}
		if address.Plain(to) == address.Plain(d.Name) {
			return loop
		}
		if at = find(to); d.Topic.Enabled || (at != nil && at.Topic.Enabled) { // the broker ends loops through topics
			return nil
		}
	}
	return nil
}

// checkDiscardLoops applies CheckDiscardLoops to the valid queues and topics among entities, and calls report with the results.
func checkDiscardLoops(entities []*Entity, report func(e *Entity, warnings []*AttrError, err *AttrError)) {
	type key struct{ broker, address string }
	brokers, definitions := map[string]*Entity{}, map[key]*queue.Definition{}
	for _, e := range entities {
		if e.Type.Name == "broker" {
			brokers[e.Str("name")] = e
		}
	}
	var checks []func()
	for _, e := range entities {
		broker := e.Str("broker")
		if (e.Type.Name != "queue" && e.Type.Name != "topic") || brokers[broker] == nil || !(e.Has("deadLetterAddress") || e.Has("expiryAddress")) {
			continue
		}
		if d, err := QueueDefinition(e, brokers[broker]); err == nil {
			definitions[key{broker, address.Plain(d.Name)}] = d
			checks = append(checks, func() {
				warnings, err := CheckDiscardLoops(e.Type, d, func(to string) *queue.Definition { return definitions[key{broker, address.Plain(to)}] })
				report(e, warnings, err)
			})
		}
	}
	for _, check := range checks {
		check()
	}
}

// DiscardLoops returns the warnings of [CheckDiscardLoops] for the file's queues.
func (c *Config) DiscardLoops() (remarks []*Problem) {
	checkDiscardLoops(c.Entities, func(e *Entity, warnings []*AttrError, _ *AttrError) {
		for _, w := range warnings {
			remarks = append(remarks, e.Problem(w.Attr, "", e.Str("name")+": "+w.Plain))
		}
	})
	return remarks
}
