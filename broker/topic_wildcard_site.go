package broker

import (
	"fmt"

	"qdrouter/broker/queue"
)

// A wildcard must move between sites with its template, or it misses the publishes at the other site (QUEUE 7.11).

// checkWildcardUpdate returns an error if the definition d would separate the wildcard n from its template. It returns nil for any other node.
// t may be nil.
func (t *topic) checkWildcardUpdate(k *core, n *node, d *queue.Definition) error {
	if t == nil || d.Events == n.q.Definition.Events || !n.isWildcard(k, "") {
		return nil
	}
	if template := n.coveringTemplate(k); template != nil && d.Events != template.Definition.Events {
		return fmt.Errorf("cannot update %q: a wildcard moves between sites with its template, so it must have the template's generateQueueEvents", d.Name)
	}
	return nil
}

// warnIfSeparated logs once that n is a subscribed wildcard whose template has got another replication by an edit. The broker cannot follow
// that by itself: both sites may have the wildcard, and their bridges would stop. t may be nil.
func (t *topic) warnIfSeparated(k *core, n *node) {
	if t == nil || len(t.wildcards) == 0 || n.role != queue.Live {
		return
	}
	template := n.coveringTemplate(k)
	separated := template != nil && template.Definition.Events != n.q.Definition.Events
	if separated && !t.separated {
		k.opts.Logf("the wildcard %q is not replicated as its template is, so a promotion may lose it or leave it behind: "+
			"set its generateQueueEvents to %d at the site where the template is live", n.q.Definition.Name, template.Definition.Events)
	}
	t.separated = separated
}
