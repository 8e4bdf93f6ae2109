package directory

import "testing"

// QUEUE 2.12, 7.11: the site B lists a replica by name, whose live topic the template of A has created.
func TestListedReplicaDoesNotHideItsLiveTemplate(t *testing.T) {
	for _, name := range []string{"x.y", "x.*"} {
		n := newNetwork(t)
		r, template := n.chain("A", "B", "C"), Key{"x", true}
		r[0].header.Logs = []string{"log"}
		source, replica := topicSince(1, Subscribed), topicSince(1, Subscribed)
		source.Lineage, replica.Lineage, replica.Role = Lineage{Queue: 1}, Lineage{Queue: 2, From: "log", FromQueue: 1}, Standby
		r[0].put(template, source)
		r[1].put(template, replica)
		replica.OfTemplate, replica.Lineage = true, Lineage{Queue: 4, From: "log", FromQueue: 3}
		r[1].put(named(name), replica)
		r[2].put(named(name), Entry{Topic: true, Durable: true, Since: 2, Use: Subscribed, OfTemplate: true})
		if hosts := r[0].Resolve("x.y").Hosts(true); len(hosts) > 0 {
			t.Errorf("%s: publishers use %v before C has copied its subscriptions to A", name, hosts)
			continue
		}
		r[2].merge(r[0])
		if hosts := r[0].Resolve("x.y").Hosts(true); len(hosts) != 1 || hosts[0] != r[0].header.Host {
			t.Errorf("%s: publishers use %v after the merge, want A", name, hosts)
		}
	}
}

// QUEUE 2.12: A, B and D are sites with the logs a, b and d. C is an unrelated broker.
func TestTemplatesOfSitesThatListATopicByName(t *testing.T) {
	template, topic := Key{"x", true}, named("x.y")
	unrelated := Entry{Topic: true, Durable: true, Since: 2, Use: Subscribed, OfTemplate: true}
	// put lists the template or the topic at a site, as a copy from the given log, if there is one.
	put := func(r *router, key Key, role Role, from string, epoch uint32) {
		e := topicSince(1, Subscribed)
		e.Role, e.OfTemplate, e.Lineage = role, !key.Template, Lineage{Queue: 1, From: from, Epoch: epoch}
		if !key.Template {
			e.Queue = 2
		}
		if from != "" {
			e.FromQueue = e.Queue
		}
		r.put(key, e)
	}
	for name, test := range map[string]func(n *network, a, b, c, d *router){
		"two standby sites still list it after a switchover": func(n *network, a, b, _, d *router) {
			a.header.Follows, b.header.Follows, d.header.Follows = []string{"d"}, []string{"a"}, []string{"a"}
			for _, key := range []Key{template, topic} {
				put(a, key, Live, "", 0)
				put(b, key, Standby, "a", 0)
				put(d, key, Standby, "a", 0)
			}
			put(a, template, Standby, "", 0)
			put(a, topic, Standby, "", 0)
			put(d, template, Live, "a", 1)
			put(d, topic, Live, "a", 1)
			d.drop(topic)
			n.expect("x.y", "topic D / D", a)
		},
		"the last site of a chain has promoted it": func(n *network, a, b, c, d *router) {
			b.header.Follows, d.header.Follows = []string{"a"}, []string{"b"}
			put(a, template, Live, "", 0)
			put(b, template, Standby, "a", 0)
			put(d, template, Standby, "b", 0)
			put(b, topic, Standby, "a", 0)
			a.isolate()
			put(d, topic, Live, "b", 1)
			n.expect("x.y", "topic D / D", d)
			c.put(topic, unrelated)
			c.merge(d)
			n.expect("x.y", "topic D / C D", d)
		},
		"a promoted site keeps only its tombstone": func(n *network, a, b, c, d *router) {
			put(b, topic, Live, "", 0)
			b.isolate()
			n.connect(a, d)
			put(a, template, Live, "b", 1)
			put(a, topic, Live, "b", 1)
			a.drop(topic)
			c.put(topic, unrelated)
			n.expect("x.y", "topic wait / A C", a)
		},
		"a replaced site still lists it": func(n *network, a, b, c, _ *router) {
			put(a, template, Live, "", 0)
			put(a, topic, Live, "", 0)
			put(b, template, Live, "a", 1)
			n.expect("x.y", "topic B / B", b)
			c.put(topic, unrelated)
			n.expect("x.y", "topic wait / B C", b)
		},
	} {
		t.Run(name, func(t *testing.T) {
			n := newNetwork(t)
			r := n.chain("A", "B", "D", "C")
			r[0].header.Logs, r[1].header.Logs, r[2].header.Logs = []string{"a"}, []string{"b"}, []string{"d"}
			test(n, r[0], r[1], r[3], r[2])
		})
	}
}
