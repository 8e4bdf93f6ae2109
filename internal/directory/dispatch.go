package directory

import (
	"slices"

	"qdrouter/internal/queuelink"
)

// This file serves networks with routers of Qpid Dispatch, which pass on records but no lists.
// records.go derives a list from the records of each broker behind such a router, as it does for
// restricted edge routers.

// observedEdgeID returns the ID of the list that this router derives from a host's records while
// the host announces a sponsored list. A restricted edge router may have reused the id of a router
// behind Qpid Dispatch, so its records must not change that router's observed list.
func observedEdgeID(h queuelink.Host) ID { return ID("records-of-edge@" + h) }

// Supports reports whether a flooded record about a queue, topic or subscription agrees with an entry in any
// broker's list.
func (d *Directory) Supports(rec queuelink.Record) bool {
	if a, ok := parseAnnouncement(rec); rec.Kind == queuelink.Serves {
		return ok && d.lists[a.ID] != nil && !d.lists[a.ID].forgotten
	}
	if rec.Kind == queuelink.SiteSubscription {
		return slices.ContainsFunc(slices.Concat(d.atRouterOf(rec.Host), d.ofMember[rec.Host]), func(l *list) bool {
			return l.topics+l.standbyTopics > 0 && (l.Host == rec.Host || l.Term != 0)
		})
	}
	key, _ := KeyOf(rec)
	for _, l := range d.holders[key] {
		if e := l.entries[key]; e.Role != deleted && (e.Topic || kindsOfRecords[rec.Kind]&ofTopics == 0) {
			return true
		}
	}
	return false
}

// HasTemplateRoutes reports whether [Directory.IsTemplateRoute] may be true for any prefix.
func (d *Directory) HasTemplateRoutes() bool { return d.HasTemplates() || len(d.removedAt) > 0 }

// IsTemplateRoute reports whether a link route with this prefix is assumed to belong to a template:
// a broker lists the template, or it was removed within routeGrace.
func (d *Directory) IsTemplateRoute(prefix string) bool {
	at, removed := d.removedAt[prefix]
	return d.Lists(Key{Name: prefix, Template: true}) || (removed && d.Now()-at < routeGrace)
}
