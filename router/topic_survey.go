package router

import (
	"maps"
	"slices"
	"time"

	"qdrouter/internal/directory"
)

// A wildcard or declared subscription is not copied to every broker that gets its publishes. This file tells the brokers which ones miss
// messages for that reason (QUEUE 7.11, 7.13).

// A topicSurvey has the results of [directory.Directory.TopicsBeyond] for the templates of this router's brokers, by prefix, and that of
// [directory.Directory.BypassedSubscriptions] under bypassedKey.
type topicSurvey struct {
	latest  map[string][]directory.Key
	settled map[string][]directory.Key // those of the latest two surveys; protected by queueDirectory.mu
	due     bool
}

const bypassedKey = "" // no template has this prefix

// surveyInterval is long enough for a promotion or a merge to move a template and its topics, which they do one after the other.
const surveyInterval = time.Second

// scheduleSurvey has the survey repeated, and the brokers notified if its result has changed.
func (d *queueDirectory) scheduleSurvey() {
	w := &d.survey
	if w.due || len(d.hosted) == 0 {
		return
	}
	w.due = true
	d.r.after(surveyInterval, func() {
		latest, settled := map[string][]directory.Key{}, map[string][]directory.Key{}
		note := func(subject string, found []directory.Key) {
			before := map[directory.Key]bool{}
			for _, key := range w.latest[subject] {
				before[key] = true
			}
			for _, key := range found {
				if latest[subject] = append(latest[subject], key); before[key] {
					settled[subject] = append(settled[subject], key)
				}
			}
		}
		for prefix, keys := range d.names.TopicsBeyond() {
			note(prefix, keys)
		}
		note(bypassedKey, d.names.BypassedSubscriptions())
		if !maps.EqualFunc(settled, w.settled, slices.Equal) {
			d.mu.Lock()
			w.settled = settled
			d.mu.Unlock()
			for broker := range d.hosted {
				d.notifyStanding(broker, directory.Key{Template: true})
			}
		}
		if w.latest, w.due = latest, false; !maps.EqualFunc(settled, latest, slices.Equal) {
			d.scheduleSurvey()
		}
	})
}

// TopicsBeyond returns the topics and topic templates under the template with a prefix whose publishes have been going to another broker
// than its own for some seconds. It does not wait for the core. The caller must not modify the result.
func (r *Router) TopicsBeyond(prefix string) []directory.Key {
	d := &r.core.queues
	d.mu.RLock()
	defer d.mu.RUnlock()
	return d.survey.settled[prefix]
}

// BypassedSubscriptions is [Router.TopicsBeyond] for the declared subscriptions whose topic's publishes go to a broker that lacks them.
func (r *Router) BypassedSubscriptions() []directory.Key { return r.TopicsBeyond(bypassedKey) }
