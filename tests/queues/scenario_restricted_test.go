package queues

import (
	"testing"
	"time"

	"qdrouter/amqp"
)

// restrictingHub returns an interior router, and the port for edge routers that may use only the names below "site".
func restrictingHub(t *simulation, sections ...string) (hub *router, port int) {
	vhost := func(name, rights string) string {
		return section("vhost", attributes{"hostname": name, "allowUnknownUser": "yes", "groups": `{
        "$default": {"remoteHosts": "*", "allowAnonymousSender": true, "allowDynamicSource": true, "allowUserIdProxy": true, ` + rights + `}
    }`})
	}
	hub = interior(t, "H", append(sections, section("policy", attributes{"enableVhostPolicy": "yes"}),
		vhost("$default", `"sources": "*", "targets": "*"`),
		vhost("sites", `"sources": "site/*, _$qd.*, E, A", "targets": "site/*, _$qd.*", "managementScope": "none"`))...)
	return hub, hub.listen(attributes{"role": "edge", "policyVhost": "sites"})
}

// QUEUE 2.10: a restricted edge router gets no messages of another queue, even with the id of the router that hosts it.
func TestRestrictedEdgeHostsOnlyItsOwnNames(t *testing.T) {
	t.Parallel()
	for name, id := range map[string]string{"with its own id": "E", "with the id of the host": "A"} {
		simulated(t, name, func(t *simulation) {
			hub, port := restrictingHub(t)
			home := interior(t, "A", queueSection("payroll")).join(hub)
			site := edge(t, "E", queueSection("payroll"), queueSection("site/jobs"), queueSection("elsewhere"))
			site.settings = attributes{"id": id}
			site.connectTo(port)
			start(hub, home)
			hub.awaitOnline(home)
			start(site)
			time.Sleep(10 * time.Second)
			hub.publish("payroll", numbers(0, 10)...)
			home.agent(t).await("queue", "payroll", attributes{"msgDepth": 10})
			hub.expectOrdinary("elsewhere")
			if id == "E" {
				home.publish("site/jobs", "allowed")
				site.expectQueued("site/jobs", "allowed")
				site.process.Kill()
				time.Sleep(time.Minute)
				home.expectWaiting("site/jobs")
			}
		})
	}
}

// QUEUE 2.10, 4.2: a restricted edge router changes nothing about another broker's queue.
func TestRestrictedEdgeCannotShareOrForget(t *testing.T) {
	t.Parallel()
	simulate(t, time.Millisecond, func(t *simulation) {
		hub, port := restrictingHub(t, queueSection("payroll"))
		home := interior(t, "A", storeSection(t), queueSection("orders")).join(hub)
		site := edge(t, "E", queueSection("site/jobs"))
		site.connectTo(port)
		start(hub, home, site)
		site.awaitOnline(hub, home)
		s := hub.connect(t)
		chooser := s.receiver("payroll", withSelector("n = 1"))
		site.connect(t).requestReceiver("payroll", func(a *amqp.Attach) { a.Source.Capabilities = symbols("qd.waypoint") })
		time.Sleep(10 * time.Second)
		x := s.controller().declare()
		x.post(s.sender(named, "payroll"), numbered(2)...)
		x.commit()
		chooser.fetch("1")

		home.process.Kill()
		manager := site.agent(t)
		manager.await("knownBroker", "A:broker", attributes{"online": false})
		_, err := manager.call("FORGET", "knownBroker", "A:broker", nil)
		t.expectError(err, "does not let this edge router forget")
		hub.expectWaiting("orders")
	})
}

// QUEUE 2.10: the broker of a restricted edge router is online again after an outage in which its names have not changed.
func TestRestrictedEdgeReconnects(t *testing.T) {
	t.Parallel()
	simulate(t, time.Millisecond, func(t *simulation) {
		hub, port := restrictingHub(t)
		site := edge(t, "E", storeSection(t), queueSection("site/jobs"))
		site.connectTo(port)
		start(hub, site)
		hub.awaitOnline(site)
		hub.publish("site/jobs", "before")
		time.Sleep(10 * time.Second)
		heal := t.cutOff(site)
		time.Sleep(time.Second)
		heal()
		time.Sleep(time.Minute)
		hub.publish("site/jobs", "after")
		site.expectQueued("site/jobs", "before", "after")
	})
}
