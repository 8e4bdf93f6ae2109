package management

import (
	"cmp"
	"fmt"
	"slices"

	"qdrouter/broker/queue"
	"qdrouter/config"
)

// A broker without a dataDir gets its default store when the first entity needs one (CFG A32).

// noteStore records the default store that a broker has opened or created, if any.
func (a *Agent) noteStore(e *entity) {
	section := withDefaultStore(e.config, a.server.DefaultStore(e.config.Str("name")))
	if a.entity(e.identity) == e {
		a.entities.replaceConfig(e, section)
	}
	e.config = section
}

// withDefaultStore returns a copy of a broker's section that names its default store, which may be "".
func withDefaultStore(section *config.Entity, dir string) *config.Entity {
	if section.DefaultStore == dir {
		return section
	}
	changed := *section
	changed.DefaultStore = dir
	return &changed
}

// provideStore gives the broker owner a store, if it has none and the entity e needs one. e may be nil.
// file is the newest configuration.
func (a *Agent) provideStore(owner *entity, e *config.Entity, file *config.Config) error {
	if e == nil || !e.NeedsStore() || owner.config.HasStore() {
		return nil
	}
	a.mu.unwatch()
	name := owner.config.Str("name")
	if slices.ContainsFunc(file.Of("broker"), func(b *config.Entity) bool { return b.Str("name") == name && b.Has("dataDir") }) {
		return sectionError{e, describeDurable(e) + "the new dataDir of its broker needs a restart of the router"}
	}
	if err := a.server.CreateDefaultStore(name); err != nil {
		return sectionError{e, describeDurable(e) + oneLine(err)}
	}
	a.noteStore(owner)
	a.listOf(name).outdated = true
	return nil
}

func describeDurable(e *config.Entity) string {
	return fmt.Sprintf("The %s '%s' is durable, and ", e.Type.Name, cmp.Or(e.Str("prefix"), e.Str("name")))
}

// provideStores calls provideStore for the sections of a file, at the running brokers and those in opened.
func (a *Agent) provideStores(file *config.Config, opened []*entity) error {
	for _, owner := range slices.Concat(opened, a.entities.brokers) {
		if err := a.provideStore(owner, file.FirstStored(owner.config.Str("name")), file); err != nil {
			return err
		}
	}
	return nil
}

// keepsDefaultBroker reports whether a reload's change is the removal of a broker that had no section and
// has a default store. That broker stays, as it would at a restart, because requests may have given it queues.
func (a *Agent) keepsDefaultBroker(c change) bool {
	e := a.entity(c.key)
	return c.after == nil && !isWritten(c.before) && e != nil && e.config.DefaultStore != ""
}

// checkBrokerIsEmpty refuses a request to delete a broker that stores messages, unless it consents.
// Those messages stay on disk, but no restart brings them back.
func (a *Agent) checkBrokerIsEmpty(e *entity, req *Request) error {
	args, err := parseArguments(e.kind, opDelete, req)
	name := e.config.Str("name")
	if err != nil || consents(args) || a.server.Cluster(name) != nil { // deleteBroker refuses a cluster's broker
		return err
	}
	var count int64
	for _, q := range a.server.Broker(name).Queues() {
		if q.Definition.Durable && q.Definition.Role != queue.Log {
			count += q.Count
		}
	}
	if count > 0 {
		return badRequest("The broker '%s' stores %d messages, which nobody could receive until it is created again%s", name, count, howToConsent)
	}
	return nil
}
