package directory

import "qdrouter/internal/queuelink"

// HandOver gives the brokers that the network knows under the id of a restricted site to that site's
// present sponsor (QUEUE 2.10). Each old list is forgotten in the step that copies its names, so no
// queue is ever unknown. The site's records then correct the copy.
//
// It does nothing unless all those brokers are offline brokers of a site that are not clustered, and the
// sponsor may host all their names. So a handover removes no name, and grants none.
func (d *Directory) HandOver(sponsor, router string, mayList func(Key) bool) {
	rivals, allowance := d.rivals(sponsor, router), d.AllowanceOf(sponsor, router)
	for _, l := range rivals {
		if !l.site || l.Term != 0 || l.owned || d.isOnline(l.ID) || d.isStarting(l) || !allowance.Take(queuelink.Record{Kind: queuelink.Online, Host: l.Host}) {
			return
		}
		for key, e := range l.entries {
			rec := queuelink.Record{Kind: queuelink.Live, Host: l.Host, Name: key.Name}
			if key.Template {
				rec.Kind = queuelink.Template
			}
			if e.Role != deleted && !(mayList(key) && allowance.Take(rec)) {
				return
			}
		}
	}
	for _, old := range rivals {
		l := d.ensure(d.listOf(Source{old.Host, sponsor}))
		for key, e := range old.entries {
			if e.Role != deleted { // only what records can state
				d.set(l, key, &Entry{Role: e.Role, Topic: e.Topic, Durable: true, Since: e.Since, Use: e.Use})
			}
		}
		d.raise(l)
		d.forget(old)
	}
}
