package management

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"qdrouter/broker"
	"qdrouter/broker/queue"
	"qdrouter/config"
	"qdrouter/internal/base/safetext"
)

// Queues, replication sources and bridges are defined both in the file and in their broker's store. This file decides
// between the two, as docs/reference/details/configuration-rules.md describes: a section is applied when its broker starts and when it is edited.
// A change of the Raft leader is neither.

// definitionOf returns what a queue, replicationSource or replicationBridge section asks its broker to store.
func (a *Agent) definitionOf(e *config.Entity) (*queue.Definition, error) {
	owner := a.entity("broker/" + e.Str("broker")).config
	switch e.Type.Name {
	case "replicationSource":
		return config.SourceDefinition(e, owner)
	case "replicationBridge":
		return config.BridgeDefinition(e, owner), nil
	case "subscription":
		return config.SubscriptionDefinition(e, owner), nil
	}
	return config.QueueDefinition(e, owner)
}

// sectionType returns the type of the section that defines d.
func sectionType(d *queue.Definition) string {
	switch d.Role {
	case queue.Log:
		return "replicationSource"
	case queue.Bridging:
		return "replicationBridge"
	}
	if d.Topic.Enabled {
		return "topic"
	}
	if d.Subscription.Declared {
		return "subscription"
	}
	return "queue"
}

func isQueueOrTopic(typeName string) bool { return typeName == "queue" || typeName == "topic" }

// isListedType reports whether the entities of a type are names in the queue directory.
func isListedType(typeName string) bool {
	return isQueueOrTopic(typeName) || typeName == "subscription"
}

// listedSections returns the sections of those types, each after the ones that it needs.
func listedSections(file *config.Config) []*config.Entity {
	return slices.Concat(file.Of("queue"), file.Of("topic"), file.Of("subscription"))
}

// sectionsOf returns the sections of the running configuration that the broker of that name stores.
func (a *Agent) sectionsOf(name string) []*config.Entity {
	return slices.DeleteFunc(slices.Concat(a.currentConfig.Of("replicationSource"), a.currentConfig.Of("replicationBridge"), listedSections(a.currentConfig)),
		func(e *config.Entity) bool { return e.Str("broker") != name })
}

// storedQueues returns a broker's queues, sources and bridges by name. A topic gets the highest count and size of its subscriptions, which
// have its limits.
func storedQueues(b *broker.Broker) map[string]*broker.QueueInfo {
	queues := b.Queues()
	stored := make(map[string]*broker.QueueInfo, len(queues))
	for i := range queues {
		stored[queues[i].Definition.Name] = &queues[i]
	}
	for i := range queues {
		if s, topic := &queues[i], stored[queues[i].Definition.Subscription.Topic]; topic != nil {
			topic.Count, topic.Size = max(topic.Count, s.Count), max(topic.Size, s.Size)
		}
	}
	for _, i := range b.Bridges() {
		stored[i.Definition.Name] = &broker.QueueInfo{Definition: i.Definition}
	}
	return stored
}

// definitionValue returns a definition's value of an attribute.
func definitionValue(d *queue.Definition, attribute string) any {
	row := &queueRow{QueueInfo: broker.QueueInfo{Definition: *d}}
	switch d.Role {
	case queue.Log:
		return sourceColumns[attribute](row)
	case queue.Bridging:
		return bridgeColumns[attribute](&bridgeRow{BridgeInfo: broker.BridgeInfo{Definition: *d}})
	}
	if d.Topic.Enabled {
		return topicColumns[attribute](&topicRow{queueRow: *row})
	}
	if d.Subscription.Declared {
		return subscriptionColumns[attribute](&subscriptionRow{queueRow: *row})
	}
	return queueColumns[attribute](row)
}

// describeDifference lists the settings in which a stored definition differs from the file's, or returns "". It leaves out durable,
// which cannot be changed.
func describeDifference(stored, file *queue.Definition) string {
	if *stored == *file {
		return ""
	}
	if sectionType(stored) != sectionType(file) {
		return "it is a " + sectionType(stored) + " in the store"
	}
	var names []string
	for _, attribute := range config.TypeByName(sectionType(file)).Attributes {
		if attribute.Create && attribute.Name != "durable" {
			names = append(names, attribute.Name)
		}
	}
	return describeAttributes(names, stored, file)
}

// describeAttributes lists those of the named attributes in which a stored definition differs from the file's.
func describeAttributes(names []string, stored, file *queue.Definition) string {
	text := func(v any) any {
		if v == nil {
			return "not set"
		}
		return v
	}
	var list []string
	for _, name := range names {
		if was, is := definitionValue(stored, name), definitionValue(file, name); was != is {
			list = append(list, fmt.Sprintf("%s is %v in the store and %v in the file", name, text(was), text(is)))
		}
	}
	return strings.Join(list, ", ")
}

// applyFile applies the configuration file to the broker of that name, which has started or whose cluster this router now leads. A
// standalone broker gets each section, as checkSection returns it. In a cluster, the stored
// definitions win, except over sections edited since they were last applied. applyFile deletes nothing, warns about differences,
// and updates the store's record of applied sections. It returns the names that matched the store and have been applied.
func (a *Agent) applyFile(name string) (unchanged map[string]bool) {
	b, sections := a.server.Broker(name), a.sectionsOf(name)
	if b.Where() != nil {
		a.applySections(sections, nil) // only their addresses are needed here
		for _, d := range b.UnavailableQueues() {
			d.Waypoint = true // so that it is listed by name, whatever has created it
			a.advertiseQueue(name, &d)
		}
		return nil
	}
	clustered, stored := a.server.Cluster(name) != nil, storedQueues(b)
	if clustered { // a member has no queues yet when it creates its templates
		a.warnOfKeptSettings(name, nil)
	}
	record := appliedSectionsOf(b)
	recorded, newer := record.found, a.entities.fileReadAt > record.ReadAt
	startsHistory := clustered && record.Since == 0 && len(record.Settings) == 0
	if startsHistory {
		record.Since = a.now().UnixMilli()
	}
	mayHaveEdits := !clustered || (newer && a.entities.fileReadAt > record.Since)
	digests, unchanged := map[string]string{}, map[string]bool{}
	failures, retried := maps.Clone(record.Failed), map[string]string{} // the second has digests
	var wanted []*config.Entity
	checked, supersededBefore := checkedSections{}, map[string]bool{}
	for _, e := range sections {
		d, err := a.definitionOf(e)
		if err != nil {
			a.logSkipped(e, err)
			continue
		}
		q, digest := stored[d.Name], digestOf(*d)
		failed, superseded := record.failureOf(b, d, q)
		supersededBefore[d.Name] = superseded
		edited := record.Digests[d.Name] != digest && !superseded
		if !edited && (q == nil || q.Definition.Durable == d.Durable) { // another leader may have applied what has failed here
			delete(a.entities.unapplied, sectionID{a.kindOf(e.Type.Name), sectionKey(e)})
		}
		kept := "" // why the section is not applied
		switch {
		case failed && !superseded, q == nil && !(d.Durable && clustered && recorded):
		case clustered && !(recorded && edited && newer):
			kept = "a change of leader applies only edited sections"
		}
		if kept != "" && superseded && record.Digests[d.Name] == "" && (q == nil || sectionType(&q.Definition) == e.Type.Name) {
			kept = "its queue may have changed since the section failed: reload to apply it"
			a.retryLater(change{kind: a.kindOf(e.Type.Name), key: sectionKey(e), after: e})
		}
		earlier := record.Digests[d.Name]
		if startsHistory && earlier != "" && earlier != digest {
			record.Earlier[d.Name] = earlier
		}
		if kept != "" {
			record.noteKept(e, earlier == digest || (q != nil && describeDifference(&q.Definition, d) == ""))
		}
		if kept == "" {
			checked[e] = a.checkSection(record, e, q, func(*lossySetting) bool { return mayHaveEdits })
			wanted = append(wanted, e)
			unchanged[d.Name] = q != nil && q.Definition == *d
		} else {
			a.warnAboutKeeping(e, d, q, kept)
		}
		if kept == "" && failed {
			retried[d.Name] = digest
		}
		if kept == "" && (failed || (edited && newer)) {
			delete(failures, d.Name)
		}
		digests[d.Name] = digest
		if kept != "" && recorded {
			digests[d.Name] = record.Digests[d.Name]
		}
	}
	record.noteAllRemovedExcept(sections)
	if len(wanted) > 0 {
		a.storeHistory(name, record)
	}
	skipped := a.applySections(wanted, checked)
	for _, e := range wanted {
		section := e.Str("name")
		if !skipped[e] {
			record.noteApplied(e)
			a.warnAboutApplied(checked[e])
			continue
		}
		if supersededBefore[section] { // only the first failure shows that a request has changed the queue since
			failures[section] = record.Failed[section]
		} else if d, err := a.definitionOf(e); err == nil {
			failures[section] = attemptOf(b, d)
		}
		digests[section] = record.Digests[section]
		delete(retried, section)
		delete(unchanged, section)
	}
	for _, missing := range slices.Backward(slices.Sorted(maps.Keys(stored))) { // subscriptions before their topics
		if _, inFile := digests[missing]; inFile {
			continue
		}
		digest, wasInFile := record.Digests[missing]
		if wasInFile {
			digests[missing] = digest
		}
		if t := sectionType(&stored[missing].Definition); wasInFile || !isListedType(t) {
			a.warningf("The %s %s/%s is in the store and not in the file. The store is kept: to remove it, run %s",
				t, name, missing, safetext.NewCommand("qdmanage", "delete", "--type", t).Option("--identity", name+"/"+missing))
		}
		if d := &stored[missing].Definition; d.Role == queue.Log {
			a.warnIfOpen(d)
		}
	}
	maps.DeleteFunc(digests, func(section, digest string) bool { // an empty digest would mean that it has failed
		_, known := record.Digests[section]
		return digest == "" && !known && failures[section] == ""
	})
	if clustered && !newer { // keep the record of sections that the newer file has deleted
		maps.Copy(digests, record.Digests)
		maps.Copy(digests, retried)
	}
	if !maps.Equal(digests, record.Digests) || !maps.Equal(failures, record.Failed) {
		record.Digests, record.Failed = digests, failures
		if recorded && newer {
			record.ReadAt = a.entities.fileReadAt
		}
		a.storeAppliedSections(name, record)
	} else if recorded { // its settings may have changed
		a.storeAppliedSections(name, record)
	}
	return unchanged
}

// warnAboutApplied warns if a section has changed a stored queue.
func (a *Agent) warnAboutApplied(c checkedSection) {
	e, q := c.safe, c.stored
	d, err := a.definitionOf(e)
	if err != nil || q == nil {
		return
	}
	decision := "The file is applied"
	if loss := lossOf(d, q); loss != "" {
		decision += ", which " + loss
	}
	a.warnAboutDifference(e, describeDifference(&q.Definition, d), decision)
}

// warnAboutKeeping warns if a section that is not applied differs from the stored queue q, which is nil if there is none.
func (a *Agent) warnAboutKeeping(e *config.Entity, d *queue.Definition, q *broker.QueueInfo, reason string) {
	difference := "it is in the file and was deleted from the store"
	if q != nil {
		difference = describeDifference(&q.Definition, d)
	}
	a.warnAboutDifference(e, difference, "The store is kept, because "+reason)
}

func (a *Agent) warnAboutDifference(e *config.Entity, difference, decision string) {
	if difference != "" {
		a.warningf("The %s %s/%s differs from %s:%d: %s. %s", e.Type.Name, e.Str("broker"), e.Str("name"), e.File, e.Line, difference, decision)
	}
}

func (a *Agent) logSkipped(e *config.Entity, err error) {
	a.errorf("The %s at %s:%d is skipped: %s", e.Type.Name, e.File, e.Line, oneLine(err))
}

// applySections calls applyInOrder, and returns the sections that failed. It logs each section that failed or was applied only
// in part, and passes it to retryLater.
func (a *Agent) applySections(sections []*config.Entity, checked checkedSections) (failed map[*config.Entity]bool) {
	failed = map[*config.Entity]bool{}
	for e, result := range a.applyInOrder(sections, checked) {
		notApplied, err := result.notApplied, result.err
		if err != nil {
			a.logSkipped(e, err)
			failed[e] = true
		} else if notApplied != "" {
			a.warningf("The %s", notApplied)
		}
		if err != nil || notApplied != "" {
			a.retryLater(change{kind: a.kindOf(e.Type.Name), key: sectionKey(e), after: e})
		}
	}
	return failed
}

// followSection adds the address of a section that the cluster's leader applies.
func (a *Agent) followSection(e *config.Entity) error {
	if !isListedType(e.Type.Name) {
		return nil
	}
	d, err := a.definitionOf(e)
	if err != nil || !d.Waypoint {
		return err
	}
	return a.addWaypoint(e.Str("broker"), d)
}

// applySection applies one section. notApplied describes a setting that the stored queue cannot take.
func (a *Agent) applySection(e *config.Entity) (notApplied string, err error) {
	if isQueueOrTopic(e.Type.Name) {
		return a.applyQueue(e)
	}
	if e.Type.Name == "subscription" {
		if err := a.applySubscription(e, ""); err != nil {
			return "", err
		}
		return a.describeKeptDurability(e), nil
	}
	return "", a.applyReplication(e)
}

// describeKeptDurability returns why a subscription lacks the durability that the file gives its template's topics, or "".
func (a *Agent) describeKeptDurability(e *config.Entity) string {
	b := a.server.Broker(e.Str("broker"))
	topic, ok := b.Queue(e.Str("topic"))
	if !ok || b.Where() != nil || topic.Definition.Waypoint { // applyQueue reports a topic section
		return ""
	}
	if d, err := a.definitionOf(e); err != nil || d.Durable == topic.Definition.Durable {
		return ""
	}
	return fmt.Sprintf("subscription %s/%s keeps durable=%t, which its topic was created with: to change durable, "+
		"delete the topic %s when its subscriptions are empty, then reload", e.Str("broker"), e.Str("name"), topic.Definition.Durable, e.Str("topic"))
}

// asLoadError wraps one problem in a *config.LoadError.
func asLoadError(p *config.Problem) error {
	return &config.LoadError{Path: p.File, Problems: []*config.Problem{p}}
}

// LoadQueues opens the configured brokers, creates their templates, applies the file's queue, topic and replication sections, and
// restores the waypoints of stored queues. It returns an error only for a broker or a template; any other section that fails is
// logged and skipped.
func (a *Agent) LoadQueues() error {
	a.lock()
	defer a.unlock()
	for _, e := range slices.Collect(a.entities.list.All()) {
		if e.kind.Name != "broker" {
			continue
		}
		if err := a.server.CreateBroker(e.config); err != nil {
			return asLoadError(e.config.Problem("dataDir", "CError", oneLine(err)))
		}
		a.setLimits(e.config)
	}
	for _, e := range slices.Collect(a.entities.list.All()) {
		if e.config.IsTemplate() {
			if err := createTemplate(a, e); err != nil {
				return asLoadError(e.config.Problem("prefix", "CError", oneLine(err)))
			}
		}
	}
	a.entities.fileReadAt = a.now().UnixMilli()
	for _, b := range a.brokers() {
		a.restoreWaypoints(b.Str("name"), a.applyFile(b.Str("name")))
		a.markConfigured(b.Str("name"))
	}
	a.updateLists()
	return nil
}

// applyQueue applies a queue section. A stored queue cannot change durable: it gets the other settings, and notApplied describes
// the difference.
func (a *Agent) applyQueue(e *config.Entity) (notApplied string, err error) {
	name := e.Str("broker")
	d, err := a.definitionOf(e)
	if err != nil {
		return "", err
	}
	b := a.server.Broker(name)
	if b.Where() != nil {
		return "", a.followSection(e)
	}
	info, ok := b.Queue(d.Name)
	if !ok {
		return "", a.declareQueue(e, "")
	}
	q := &queueRow{broker: name, QueueInfo: info}
	if q.Definition.Topic.Enabled != d.Topic.Enabled || q.Definition.Subscription.Declared {
		return "", badRequest("a %s has that name; delete it first", sectionType(&q.Definition))
	}
	if is := q.Definition.Durable; is != d.Durable {
		notApplied = fmt.Sprintf("%s %s keeps durable=%t, and has the other settings of its section: "+
			"to change durable, delete the %[1]s when it is empty, then reload", e.Type.Name, q.identity(), is)
		e = withAttribute(e, "durable", is)
	}
	q.Definition.Lifetime = queue.Manual // the file takes over the queue, which cancels any drain
	return notApplied, a.changeQueue(b, q, e, a.entity("broker/"+name).config, "")
}

// withAttribute returns a copy of a section with that value of an attribute, or without the attribute if value is nil.
func withAttribute(e *config.Entity, name string, value any) *config.Entity {
	changed := *e
	changed.Attrs = maps.Clone(e.Attrs)
	if changed.Attrs[name] = value; value == nil {
		delete(changed.Attrs, name)
	}
	return &changed
}
