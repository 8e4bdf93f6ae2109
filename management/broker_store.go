package management

import (
	"cmp"
	"fmt"
	"slices"

	"qdrouter/broker"
	"qdrouter/broker/queue"
	"qdrouter/config"
	"qdrouter/internal/problem"
	"qdrouter/management/internal/sections"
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

// spareBrokers changes what a reload does to brokers, so that they end up as a restart would open them.
// A broker that sections only imply is no edit of one that a request has defined. A removed broker that
// needs its default store stays, with default settings.
func (a *Agent) spareBrokers(changes []change) (rest []change) {
	for _, c := range changes {
		e := a.entity(c.key)
		isImplied := !isWritten(c.after) && a.writtenSection(sectionID{c.kind, c.key}) == nil && !isWritten(c.before)
		switch {
		case e == nil:
		case isImplied && (!isDefault(e.config) || a.needsDefaultStore(e)):
			continue
		case c.after == nil && a.needsDefaultStore(e):
			c.after, _, _ = config.Normalize(c.kind.EntityType, map[string]any{"name": c.before.Str("name")})
		}
		rest = append(rest, c)
	}
	return rest
}

// needsDefaultStore reports whether a broker has a default store, and a template, queue or topic without a
// section. No file removes such a broker, whenever it has gained them.
func (a *Agent) needsDefaultStore(b *entity) bool {
	owner := b.config.Str("name")
	if b.config.DefaultStore == "" {
		return false
	}
	for e := range a.entities.list.All() {
		if e.config.IsTemplate() && e.config.Str("broker") == owner && !isWritten(e.config) {
			return true
		}
	}
	return slices.ContainsFunc(a.server.Broker(owner).Queues(), func(q broker.QueueInfo) bool {
		d := &q.Definition // a subscription keeps its topic, which counts in its place
		return (d.Durable || d.Waypoint) && d.Subscription.Topic == "" && !isDraining(d) && !a.hasSection(owner, d)
	})
}

// hasSection reports whether the file has a section for a broker's entity, or had one whose removal waits.
func (a *Agent) hasSection(owner string, d *queue.Definition) bool {
	id := sectionID{a.kindOf(sections.TypeOf(d)), owner + "/" + d.Name}
	return a.fileSections(id.kind)[id.key] != nil || a.findings.has(findingKey{sectionNotRemoved, id.key})
}

// checkStoredMessages refuses to close a broker whose dataDir has messages in the queues that counts
// selects. They would stay on disk, but no restart would bring them back.
func (a *Agent) checkStoredMessages(e *entity, counts func(*queue.Definition) bool) error {
	name := e.config.Str("name")
	if !e.config.Has("dataDir") || a.server.Cluster(name) != nil { // deleteBroker has the refusals for those
		return nil
	}
	var count int64
	for _, q := range a.server.Broker(name).Queues() {
		if d := &q.Definition; d.Durable && d.Role != queue.Log && counts(d) {
			count += q.Count
		}
	}
	if count > 0 {
		return fmt.Errorf("the broker '%s' stores %d messages, which nobody could receive until it is created again", name, count)
	}
	return nil
}

// checkBrokerDeletion is checkStoredMessages for a request, which can consent.
func (a *Agent) checkBrokerDeletion(e *entity, req *Request) error {
	args, err := parseArguments(e.kind, opDelete, req)
	if err != nil || consents(args) {
		return err
	}
	if err := a.checkStoredMessages(e, func(*queue.Definition) bool { return true }); err != nil {
		return badRequest("%s%s", problem.Capitalize(err.Error()), howToConsent)
	}
	return nil
}

// checkBrokerRemoval is checkStoredMessages for a file. The removals of its sections look after their own queues.
func (a *Agent) checkBrokerRemoval(e *entity) error {
	name := e.config.Str("name")
	err := a.checkStoredMessages(e, func(d *queue.Definition) bool { return !isDraining(d) && !a.hasSection(name, d) })
	if err != nil {
		return fmt.Errorf("%w, so it is kept until the router restarts. To close it now, run %s", err, a.suggest("delete", "broker", e.identity).Words("ifEmpty=no"))
	}
	return nil
}

// checkDataDirsStay refuses a file that takes the dataDir from a broker with stored messages, because
// the next start would leave them behind.
func (a *Agent) checkDataDirsStay(changes []change) error {
	for _, c := range changes {
		if e := a.entity(c.key); e != nil && c.after != nil && !c.after.Has("dataDir") {
			if a.checkStoredMessages(e, func(*queue.Definition) bool { return true }) != nil {
				return sectionError{c.after, fmt.Sprintf("%s has messages in %s, which a restart would leave behind: give its section that dataDir", c.key, e.config.Str("dataDir"))}
			}
		}
	}
	return nil
}
