package broker

import (
	"cmp"
	"encoding/json"
	"fmt"
	"slices"
	"strings"

	"qdrouter/address"
	"qdrouter/amqp"
	"qdrouter/broker/queue"
	"qdrouter/internal/directory"
	"qdrouter/internal/queuelink"
)

// A Template defines the queues that are created on first use for the addresses that match Prefix.
type Template struct {
	Prefix     string
	Definition queue.Definition // the settings of the created queues, without a Name
	MaxQueues  int              // how many queues it may create; 0 = no limit
	Unlisted   bool             // routers do not advertise it
}

// The broker stores two things about a listed template (QUEUE 2.12):
//
//   - A record, which outlives the template for as long as its queues do. Those are then leftovers:
//     routers list them by name, and each is deleted once it is empty and unused.
//   - If its queues are replicated, an anchor: a replicated queue without messages, whose
//     Bridge.Source has the template as JSON. The template is live where its anchor is, so it moves
//     between sites as a queue does.
const (
	anchorPrefix      = queuelink.InternalPrefix + "template/"
	queueRecordPrefix = queuelink.InternalPrefix + "queue-template/"
	topicRecordPrefix = queuelink.InternalPrefix + "topic-template/"

	// fromSection is the origin in the record of a template that this broker was configured with,
	// and has not inherited from another site.
	fromSection = "section"
)

// templateSet is a broker's templates.
type templateSet struct {
	queuelink.Templates[*Template] // the active templates: the configured ones, and for other prefixes those replicated from another site

	configured map[string]*Template // the templates of this broker's configuration, by the normal form of the prefix
	// inherited holds the templates read from their replicated queues (anchors), by the normal form
	// of the prefix.
	inherited map[string]*Template

	// removed maps the prefixes of removed templates to the names of their stored records, which
	// remain while their queues do. The key is true for topic templates.
	removed map[bool]*queuelink.Templates[string]
	// subscribed says whether a template's topics have had a subscription, by the name of the
	// template's stored record.
	subscribed     map[string]bool
	volatile       map[string]bool // by prefix, whether a template may have created topics in memory
	discardTargets map[string]bool // all dead-letter and expiry addresses; nil unless there are removed templates
}

func (x *templateSet) init() {
	x.configured, x.inherited, x.volatile = map[string]*Template{}, map[string]*Template{}, map[string]bool{}
}

func isAnchor(d *queue.Definition) bool {
	return strings.HasPrefix(d.Name, anchorPrefix) && d.Bridge.Source != "" && d.Role != queue.Bridging
}

func (t *Template) key() string { return queuelink.TemplatePrefix(t.Prefix) }

// isCatchAll reports whether the template covers names in the address spaces of all tenants.
func (t *Template) isCatchAll() bool {
	first, _, _ := strings.Cut(t.key(), ".")
	return first == "*" || first == "#"
}

func (t *Template) recordName() string {
	if t.Definition.Topic.Enabled {
		return topicRecordPrefix + t.key()
	}
	return queueRecordPrefix + t.key()
}

// anchorOf returns the node that represents a replicated template, or nil.
func (k *core) anchorOf(t *Template) *node {
	if t.Unlisted || t.Definition.Events != queue.AllEvents {
		return nil
	}
	if n := k.nodes[anchorPrefix+t.key()]; n != nil && n.isAnchor {
		return n
	}
	return nil
}

// SetTemplates replaces the templates by which queues are created on first use. A prefix matches
// whole words, and the longest match wins.
func (b *Broker) SetTemplates(t []Template) {
	k := b.lock()
	defer k.unlock()
	was := k.templates.configured
	k.templates.configured = map[string]*Template{}
	for _, template := range slices.Backward(t) { // of equal prefixes, the first one wins
		k.templates.configured[template.key()] = &template
		k.templates.putInForce(k, template.key())
	}
	for key := range was {
		k.templates.putInForce(k, key)
	}
	if len(was) > 0 { // the queues of removed templates stay reachable until ReviewTemplates
		k.templates.findRemoved(k)
	}
}

// AddTemplate adds a template, or replaces the one with the same prefix.
func (b *Broker) AddTemplate(t Template) {
	k := b.lock()
	defer k.unlock()
	k.templates.configured[t.key()] = &t
	k.templates.putInForce(k, t.key())
}

// putInForce activates the configured template for the prefix key or, failing that, the one
// replicated from another site. If there is neither, it removes the prefix.
func (x *templateSet) putInForce(k *core, key string) {
	k.quotas.classifyLater()
	k.topics.wildcards.forget()
	if t := x.configured[key]; t != nil {
		x.Set(key, t)
		if n := k.nodes[anchorPrefix+key]; n != nil && n.q.Definition.Role == queue.Copy && t.Definition.Events != queue.AllEvents {
			k.opts.Logf("the template %q is replicated from another site, but is live here too, so its clients may wait: "+
				"set its generateQueueEvents to 2 here, or remove its section", t.Prefix)
		}
	} else if t := x.inherited[key]; t != nil {
		x.Set(key, t)
	} else {
		x.Remove(key)
	}
}

// inheritTemplate reads the template from an anchor (the queue that replicates it between sites)
// that is new, changed or deleted, and has the router list it.
func inheritTemplate(k *core, n *node) {
	d := n.q.Definition
	key, t := strings.TrimPrefix(d.Name, anchorPrefix), new(Template)
	was := k.templates.inherited[key]
	switch err := json.Unmarshal([]byte(d.Bridge.Source), t); {
	case k.nodes[d.Name] != n:
		delete(k.templates.inherited, key)
	case err != nil || t.key() != key:
		return
	default:
		t.Definition.Durable = t.Definition.Durable && d.Durable
		if was != nil && *was == *t {
			return
		}
		k.templates.inherited[key] = t
	}
	k.templates.putInForce(k, key)
	k.opts.Moved(d.Name)
}

// serviceAnchor updates the inherited template from its anchor n, the queue that replicates it
// between sites. It deletes n if n is a replica whose source anchor was deleted.
func serviceAnchor(k *core, n *node) {
	if k.replicaState(n.q) == ReplicaOrphaned {
		n.delete(k)
	} else {
		inheritTemplate(k, n)
	}
}

// AnchorName returns the name of the queue that stands for a replicated template, given the normal
// form of its prefix.
func AnchorName(prefix string) string { return anchorPrefix + prefix }

// IsTemplateAnchor reports whether a name passed to [Options.Moved] is that of the internal queue
// which replicates a template between sites. [Broker.ReviewTemplates] must then be called.
func IsTemplateAnchor(name string) bool { return strings.HasPrefix(name, anchorPrefix) }

// ReviewTemplates brings the broker's internal queues for templates (records and anchors) up to
// date with its templates. It returns the directory's entries for the templates, and the queues
// that templates have created and that must be listed by name. It does not wait for the store.
func (b *Broker) ReviewTemplates() (templates map[directory.Key]directory.Entry, byName []queue.Definition) {
	k := b.lock()
	defer k.unlock()
	if k.closed {
		return nil, nil
	}
	for key := range k.templates.inherited {
		k.templates.dropAnchorIfUnwanted(k, key)
	}
	k.templates.noteVolatileTopics(k)
	k.topics.reportBypassedSubscriptions(k)
	k.topics.reportMissingTopics(k)
	templates = map[directory.Key]directory.Entry{}
	for _, from := range []map[string]*Template{k.templates.inherited, k.templates.configured} {
		for key := range from {
			if t, _ := k.templates.Get(key); !t.Unlisted {
				templates[directory.Key{Name: key, Template: true}] = k.templates.store(k, t)
			}
		}
	}
	k.templates.findRemoved(k)
	if k.templates.Len() == 0 && k.templates.removed == nil {
		return templates, nil
	}
	needed := map[string]bool{}
	for _, n := range k.nodes {
		n.topic.warnIfSeparated(k, n)
		record := n.removedTemplate(k)
		needed[record] = true
		if t := n.creatingTemplate(k); t != nil && n.use() != directory.Unused {
			k.templates.noteSubscribed(t)
		}
		n.checkShadow(k)
		if n.isListedByName(k) {
			byName = append(byName, *n.q.Definition)
		}
		if record != "" || n.blocksTemplate(k) {
			n.schedule(k)
		}
	}
	for name, n := range k.records {
		if _, _, gone := k.templates.parseRemovedRecord(name); gone && !needed[name] {
			k.proposeOps(n, n.q.Definition.Durable, func(ops []queue.Op) []queue.Op { return k.state.Delete(ops, n.q) })
			delete(k.records, name)
			delete(k.templates.subscribed, name)
		}
	}
	k.templates.findRemoved(k)
	for key, e := range templates {
		if e.Topic && k.templates.subscribed[topicRecordPrefix+key.Name] {
			e.Use = directory.Subscribed
			templates[key] = e
		}
	}
	return templates, byName
}

// noteVolatileTopics marks the templates that cover a non-durable topic, which another template may
// have created. Such a template counts as newly created after a restart; see templateSet.since.
func (x *templateSet) noteVolatileTopics(k *core) {
	for _, topic := range k.topics.byName {
		if n := topic.node; n != nil && !n.q.Definition.Durable {
			if t := n.creatingTemplate(k); t != nil {
				x.volatile[t.key()] = true
			}
		}
	}
}

// noteSubscribed notes that a topic of the template has a subscription, and reports whether it is
// the first.
func (x *templateSet) noteSubscribed(t *Template) (first bool) {
	if x.subscribed == nil {
		x.subscribed = map[string]bool{}
	}
	first = !x.subscribed[t.recordName()]
	x.subscribed[t.recordName()] = true
	return first
}

// dropAnchorIfUnwanted deletes a live anchor (the queue that replicates a template between sites)
// whose template this broker's configuration no longer replicates.
func (x *templateSet) dropAnchorIfUnwanted(k *core, key string) {
	n, t := k.nodes[anchorPrefix+key], x.configured[key]
	if n.role != queue.Live || n.storeFailed(k) {
		return
	}
	record := k.records[x.inherited[key].recordName()]
	if (t != nil && k.anchorOf(t) == nil) || (t == nil && record != nil && record.q.Definition.Feed.Origin == fromSection) {
		n.delete(k)
	}
}

// store creates or updates the internal queues that record an advertised template and replicate it
// to other sites, and returns its entry in the directory.
func (x *templateSet) store(k *core, t *Template) directory.Entry {
	d, origin := &t.Definition, ""
	if x.configured[t.key()] == t {
		origin = fromSection
	}
	if n := k.records[t.recordName()]; n == nil { // this fails only if the store has failed, which is reported elsewhere
		k.declareRecord(queue.Definition{Name: t.recordName(), Durable: k.store != nil, Feed: queue.Feed{Origin: origin}})
	} else if n.q.Definition.Feed.Origin != origin && !n.storeFailed(k) {
		k.redefine(n.q, func(d *queue.Definition) { d.Feed.Origin = origin })
	}
	if origin == fromSection && d.Events == queue.AllEvents && len(k.replication.logs)+len(k.replication.bridges) > 0 {
		text, _ := json.Marshal(t) // cannot fail: a Template has only strings and numbers
		if n := k.anchorOf(t); n == nil {
			k.declare(&queue.Definition{Name: anchorPrefix + t.key(), Durable: k.store != nil, Events: queue.AllEvents, Bridge: queue.Bridge{Source: string(text)}})
		} else if n.role == queue.Live && n.q.Definition.Bridge.Source != string(text) && !n.storeFailed(k) {
			k.redefine(n.q, func(d *queue.Definition) { d.Bridge.Source = string(text) })
		}
	}
	e := directory.Entry{Topic: d.Topic.Enabled, Durable: d.Durable, Exclusive: d.SingleActiveConsumer, Since: x.since(k, t)}
	if n := k.anchorOf(t); n != nil {
		e.Lineage = n.lineage()
		if n.q.Definition.Role != queue.Live {
			e.Role = directory.Standby
		}
	}
	return e
}

// since returns the creation time of a listed template, as [directory.Entry.Since]. If some of its
// topics may exist only in memory, the template counts as newly created after a restart or
// failover, although its record is stored.
func (x *templateSet) since(k *core, t *Template) int64 {
	n := cmp.Or(k.anchorOf(t), k.records[t.recordName()])
	if n == nil {
		return 0
	}
	if d := &t.Definition; d.Topic.Enabled && !d.Durable {
		x.volatile[t.key()] = true
	}
	if x.volatile[t.key()] {
		return max(n.since(), directory.SinceOf(k.startTime.UnixMilli())) + 1
	}
	return n.since()
}

// parseRemovedRecord returns the template prefix in a record's name, and whether the template
// creates topics. gone is true if the record belongs to a template that is no longer listed.
func (x *templateSet) parseRemovedRecord(name string) (key string, topics, gone bool) {
	key, topics = strings.CutPrefix(name, topicRecordPrefix)
	if !topics {
		key, gone = strings.CutPrefix(name, queueRecordPrefix)
		if !gone {
			return "", false, false
		}
	}
	t, exists := x.Get(key)
	return key, topics, !exists || t.Unlisted || t.Definition.Topic.Enabled != topics
}

// findRemoved indexes the templates that have a stored record but are no longer advertised. If
// there are any, it also collects all dead-letter and expiry addresses.
func (x *templateSet) findRemoved(k *core) {
	x.removed = nil
	x.discardTargets = nil
	for name := range k.records {
		key, topics, gone := x.parseRemovedRecord(name)
		if !gone {
			continue
		}
		if x.removed == nil {
			x.removed = map[bool]*queuelink.Templates[string]{false: {}, true: {}}
		}
		x.removed[topics].Set(key, name)
	}
	if x.removed == nil {
		return
	}
	x.discardTargets = map[string]bool{}
	for _, n := range k.nodes {
		d := n.q.Definition
		x.discardTargets[address.Plain(d.DeadLetterAddress)], x.discardTargets[address.Plain(d.ExpiryAddress)] = true, true
	}
}

// checkTemplateSite returns an error if a replicated template must not create queues for clients
// here, because it is live at another site or is being handed over.
func (k *core) checkTemplateSite(t *Template) *amqp.Error {
	if n := k.anchorOf(t); n != nil && (n.q.Definition.Role != queue.Live || n.handoverDeadline != 0) {
		return &amqp.Error{Condition: queuelink.Unavailable, Description: fmt.Sprintf("the template %q is live at another site", t.Prefix)}
	}
	return nil
}
