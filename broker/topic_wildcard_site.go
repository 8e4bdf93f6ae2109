package broker

import (
	"fmt"

	"qdrouter/broker/queue"
)

// A wildcard moves between sites with its template, or it would miss the publishes at the other site. It therefore always has the template's
// Events (QUEUE 7.11).

// eventsOfWildcard returns the Events that n must have. ok is false unless n is the wildcard of a listed template.
func (n *node) eventsOfWildcard(k *core) (_ queue.Events, ok bool) {
	if n.topic == nil || !n.isWildcard(k, "") {
		return 0, false
	}
	t := n.coveringTemplate(k)
	if t == nil {
		return 0, false
	}
	return t.Definition.Events, true
}

// checkWildcardUpdate returns an error if the definition d would separate the wildcard n from its template.
func (n *node) checkWildcardUpdate(k *core, d *queue.Definition) error {
	if events, ok := n.eventsOfWildcard(k); ok && d.Events != events && d.Events != n.q.Definition.Events {
		return fmt.Errorf("cannot update %q: a wildcard moves between sites with its template, so it must have the template's generateQueueEvents", d.Name)
	}
	return nil
}

// followTemplateEvents gives a live wildcard the Events of its template, after an edit of that.
func (n *node) followTemplateEvents(k *core) {
	d := *n.q.Definition
	events, ok := n.eventsOfWildcard(k)
	if !ok || events == d.Events || d.Role != queue.Live || n.handoverDeadline != 0 || n.storeFailed(k) {
		return
	}
	d.Events = events
	var err error
	for done := false; !done && err == nil; {
		done, err = n.redefine(k, d)
	}
	if err != nil {
		k.opts.Logf("the wildcard %q cannot get the generateQueueEvents of its template: %v", d.Name, err)
	}
}
