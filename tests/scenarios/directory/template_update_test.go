package directory

import (
	"testing"
	"time"

	. "qdrouter/tests/internal/client"
	. "qdrouter/tests/internal/testbed"
)

// This file has the scenarios of a template's queues and topics whose settings differ from those of the template (QUEUE 2.12).

var updatedJobsTemplate = Section("queueTemplate", Attributes{"prefix": "jobs"})

func TestUpdatedQueuesAndTopicsOutlastTheirTemplates(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		r := Standalone(t, StoreSection(t), EventsTemplate, updatedJobsTemplate)
		Start(r)
		r.Archive("events.eu")
		r.Archive("events.#")
		r.Publish("jobs.eu", "before")
		r.Agent(t).Change("topic", "events.eu", "maxCount", 1000)
		r.Agent(t).Change("topic", "events.#", "maxCount", 1000)
		r.Agent(t).Change("queue", "jobs.eu", "maxCount", 1000)
		r.ReplaceSection(EventsTemplate, "")
		r.ReplaceSection(updatedJobsTemplate, "")
		r.Reload()
		time.Sleep(90 * time.Second)
		r.ExpectQueued("jobs.eu", "before")
		for _, when := range []string{"reloaded", "restarted"} {
			time.Sleep(90 * time.Second)
			r.Publish("events.eu", when)
			r.Publish("jobs.eu", when)
			r.ExpectArchived("events.eu", when)
			r.ExpectArchived("events.#", when)
			r.ExpectQueued("jobs.eu", when)
			r.Process.Terminate(t)
			Start(r)
		}
	})
}

func TestRemovedTemplateListsNoQueueThatItHasNotCreated(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		r := Standalone(t, StoreSection(t), updatedJobsTemplate)
		Start(r)
		r.Publish("jobs.old", "left")
		r.ReplaceSection(updatedJobsTemplate, "")
		r.Reload()
		r.Sections = append(r.Sections, Section("queue", Attributes{"name": "jobs.private", "waypoint": "no"}))
		r.Reload()
		for range 2 {
			time.Sleep(90 * time.Second)
			r.ExpectOrdinary("jobs.private")
			r.Process.Terminate(t)
			Start(r)
		}
		r.ExpectQueued("jobs.old", "left")
	})
}

func TestQueueWithoutAWaypointDoesNotPassForItsTemplates(t *testing.T) {
	t.Parallel()
	private := Section("queue", Attributes{"name": "jobs.private", "waypoint": "no"})
	for name, declare := range map[string]func(*Simulation, *Router){
		"with the template": func(_ *Simulation, r *Router) {
			r.Sections = append(r.Sections, updatedJobsTemplate)
			r.AddSection(private)
		},
		"by an update": func(t *Simulation, r *Router) {
			r.AddSection(updatedJobsTemplate)
			r.Agent(t).MustCreate("queue", "jobs.private", nil)
			r.Agent(t).Change("queue", "jobs.private", "waypoint", false)
		},
	} {
		Simulated(t, name, func(t *Simulation) {
			r := Standalone(t, StoreSection(t))
			Start(r)
			declare(t, r)
			r.Process.Terminate(t)
			Start(r)
			r.RemoveSection(updatedJobsTemplate)
			time.Sleep(90 * time.Second)
			r.ExpectOrdinary("jobs.private")
		})
	}
}

// The store has no owner for a promoted queue.
func TestPromotedQueueOfARemovedTemplateOutlastsAnUpdate(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		template := ReplicatedSection("queueTemplate", "jobs")
		p := StartSitePair(t, []string{template}, nil)
		time.Sleep(5 * time.Second)
		p.Hub.Publish("jobs.eu", "left")
		p.First.ReplaceSection(template, "")
		p.First.Reload()
		time.Sleep(90 * time.Second)
		p.Second.PromoteAll(false)
		p.Second.Agent(t).Change("queue", "jobs.eu", "maxCount", 1000)
		time.Sleep(90 * time.Second)
		p.Hub.ExpectQueued("jobs.eu", "left")
	})
}

func TestUpdatedQueueDrainsBehindALongerTemplate(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		a := Interior(t, "A", StoreSection(t), updatedJobsTemplate)
		b := Interior(t, "B", StoreSection(t), Section("queueTemplate", Attributes{"prefix": "jobs.eu"})).Join(a)
		Start(a)
		a.Publish("jobs.eu", "before")
		a.Agent(t).Change("queue", "jobs.eu", "maxCount", 1000)
		Start(b)
		a.AwaitOnline(b)
		b.AwaitOnline(a)
		time.Sleep(30 * time.Second)
		b.ExpectQueued("jobs.eu", "before")
	})
}

func TestSiteReportsItsUnreplicatedSectionForAReplicatedTemplate(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		replicated := ReplicatedSection("topicTemplate", "events")
		p := StartSitePair(t, []string{replicated}, []string{EventsTemplate})
		p.Second.AwaitLog(`the template "events" is replicated from another site, but is live here too`)
		p.Second.ReplaceSection(EventsTemplate, replicated)
		p.Second.Reload()
		time.Sleep(10 * time.Second)
		p.Hub.Archive("events.eu")
		p.Hub.Publish("events.eu", "corrected")
		p.Hub.ExpectArchived("events.eu", "corrected")
	})
}
