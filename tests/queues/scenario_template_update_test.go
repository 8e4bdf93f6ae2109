package queues

import (
	"testing"
	"time"
)

// This file has the scenarios of a template's queues and topics whose settings differ from those of the template (QUEUE 2.12).

var updatedJobsTemplate = section("queueTemplate", attributes{"prefix": "jobs"})

func TestUpdatedQueuesAndTopicsOutlastTheirTemplates(t *testing.T) {
	t.Parallel()
	simulate(t, time.Millisecond, func(t *simulation) {
		r := standalone(t, storeSection(t), eventsTemplate, updatedJobsTemplate)
		start(r)
		r.archive("events.eu")
		r.archive("events.#")
		r.publish("jobs.eu", "before")
		r.agent(t).change("topic", "events.eu", "maxCount", 1000)
		r.agent(t).change("topic", "events.#", "maxCount", 1000)
		r.agent(t).change("queue", "jobs.eu", "maxCount", 1000)
		r.replaceSection(eventsTemplate, "")
		r.replaceSection(updatedJobsTemplate, "")
		r.reload()
		time.Sleep(90 * time.Second)
		r.expectQueued("jobs.eu", "before")
		for _, when := range []string{"reloaded", "restarted"} {
			time.Sleep(90 * time.Second)
			r.publish("events.eu", when)
			r.publish("jobs.eu", when)
			r.expectArchived("events.eu", when)
			r.expectArchived("events.#", when)
			r.expectQueued("jobs.eu", when)
			r.process.Terminate(t)
			start(r)
		}
	})
}

func TestRemovedTemplateListsNoQueueThatItHasNotCreated(t *testing.T) {
	t.Parallel()
	simulate(t, time.Millisecond, func(t *simulation) {
		r := standalone(t, storeSection(t), updatedJobsTemplate)
		start(r)
		r.publish("jobs.old", "left")
		r.replaceSection(updatedJobsTemplate, "")
		r.reload()
		r.sections = append(r.sections, section("queue", attributes{"name": "jobs.private", "waypoint": "no"}))
		r.reload()
		for range 2 {
			time.Sleep(90 * time.Second)
			r.expectOrdinary("jobs.private")
			r.process.Terminate(t)
			start(r)
		}
		r.expectQueued("jobs.old", "left")
	})
}

func TestQueueWithoutAWaypointDoesNotPassForItsTemplates(t *testing.T) {
	t.Parallel()
	private := section("queue", attributes{"name": "jobs.private", "waypoint": "no"})
	for name, declare := range map[string]func(*simulation, *router){
		"with the template": func(_ *simulation, r *router) {
			r.sections = append(r.sections, updatedJobsTemplate)
			r.addSection(private)
		},
		"by an update": func(t *simulation, r *router) {
			r.addSection(updatedJobsTemplate)
			r.agent(t).mustCreate("queue", "jobs.private", nil)
			r.agent(t).change("queue", "jobs.private", "waypoint", false)
		},
	} {
		simulated(t, name, func(t *simulation) {
			r := standalone(t, storeSection(t))
			start(r)
			declare(t, r)
			r.process.Terminate(t)
			start(r)
			r.removeSection(updatedJobsTemplate)
			time.Sleep(90 * time.Second)
			r.expectOrdinary("jobs.private")
		})
	}
}

// The store has no owner for a promoted queue.
func TestPromotedQueueOfARemovedTemplateOutlastsAnUpdate(t *testing.T) {
	t.Parallel()
	simulate(t, time.Millisecond, func(t *simulation) {
		template := replicatedSection("queueTemplate", "jobs")
		p := startSitePair(t, []string{template}, nil)
		time.Sleep(5 * time.Second)
		p.hub.publish("jobs.eu", "left")
		p.first.replaceSection(template, "")
		p.first.reload()
		time.Sleep(90 * time.Second)
		p.second.promoteAll(false)
		p.second.agent(t).change("queue", "jobs.eu", "maxCount", 1000)
		time.Sleep(90 * time.Second)
		p.hub.expectQueued("jobs.eu", "left")
	})
}

func TestUpdatedQueueDrainsBehindALongerTemplate(t *testing.T) {
	t.Parallel()
	simulate(t, time.Millisecond, func(t *simulation) {
		a := interior(t, "A", storeSection(t), updatedJobsTemplate)
		b := interior(t, "B", storeSection(t), section("queueTemplate", attributes{"prefix": "jobs.eu"})).join(a)
		start(a)
		a.publish("jobs.eu", "before")
		a.agent(t).change("queue", "jobs.eu", "maxCount", 1000)
		start(b)
		a.awaitOnline(b)
		b.awaitOnline(a)
		time.Sleep(30 * time.Second)
		b.expectQueued("jobs.eu", "before")
	})
}

func TestSiteReportsItsUnreplicatedSectionForAReplicatedTemplate(t *testing.T) {
	t.Parallel()
	simulate(t, time.Millisecond, func(t *simulation) {
		replicated := replicatedSection("topicTemplate", "events")
		p := startSitePair(t, []string{replicated}, []string{eventsTemplate})
		p.second.awaitLog(`the template "events" is replicated from another site, but is live here too`)
		p.second.replaceSection(eventsTemplate, replicated)
		p.second.reload()
		time.Sleep(10 * time.Second)
		p.hub.archive("events.eu")
		p.hub.publish("events.eu", "corrected")
		p.hub.expectArchived("events.eu", "corrected")
	})
}
