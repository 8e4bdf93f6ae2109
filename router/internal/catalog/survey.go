package catalog

import (
	"maps"
	"slices"
	"time"

	"qdrouter/internal/directory"
)

// A wildcard or declared subscription is not copied to every broker that gets its publishes. This
// file tells the brokers which ones miss messages for that reason (QUEUE 7.11, 7.13).

// A topicSurvey finds the subscriptions of local brokers that miss messages published at other
// brokers, and ignores short-lived results. Its maps hold the results of
// [directory.Directory.TopicsBeyond] by template prefix, and the result of
// [directory.Directory.BypassedSubscriptions] under bypassedKey.
type topicSurvey struct {
	latest  map[string][]directory.Key
	settled map[string][]directory.Key // the keys that both of the latest two surveys have found; protected by Catalog.mu
	due     bool
}

const bypassedKey = "" // no template has this prefix

// surveyInterval is the time between two searches for subscriptions that miss messages. It is long
// enough for a template and its topics to move to another broker, which they do one after the
// other.
const surveyInterval = time.Second

// scheduleSurvey schedules a search for local subscriptions that miss messages published at other
// brokers. The brokers are notified if the result has changed.
func (c *Catalog) scheduleSurvey() {
	w := &c.survey
	if w.due || len(c.hosted) == 0 {
		return
	}
	w.due = true
	c.host.After(surveyInterval, func() {
		latest, settled := map[string][]directory.Key{}, map[string][]directory.Key{}
		note := func(subject string, found []directory.Key) {
			before := map[directory.Key]bool{}
			for _, key := range w.latest[subject] {
				before[key] = true
			}
			for _, key := range found {
				latest[subject] = append(latest[subject], key)
				if before[key] {
					settled[subject] = append(settled[subject], key)
				}
			}
		}
		for prefix, keys := range c.names.TopicsBeyond() {
			note(prefix, keys)
		}
		note(bypassedKey, c.names.BypassedSubscriptions())
		if !maps.EqualFunc(settled, w.settled, slices.Equal) {
			c.mu.Lock()
			w.settled = settled
			c.mu.Unlock()
			for broker := range c.hosted {
				c.host.StandingChanged(broker, directory.Key{Template: true})
			}
		}
		w.latest, w.due = latest, false
		if !maps.EqualFunc(settled, latest, slices.Equal) {
			c.scheduleSurvey()
		}
	})
}

// TopicsBeyond returns the topics and topic templates that lie within the template with the given
// prefix, but whose messages have for some seconds been routed to a different broker than the
// template's. Any goroutine may call it. The caller must not modify the result.
func (c *Catalog) TopicsBeyond(prefix string) []directory.Key {
	c.mu.RLock()
	defer c.mu.RUnlock()
	return c.survey.settled[prefix]
}

// BypassedSubscriptions returns the declared subscriptions whose topic's messages have for some
// seconds gone to a broker that lacks them. Any goroutine may call it. The caller must not modify
// the result.
func (c *Catalog) BypassedSubscriptions() []directory.Key { return c.TopicsBeyond(bypassedKey) }
