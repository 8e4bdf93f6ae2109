package directory

import (
	"strings"
	"testing"
)

// unrelatedTopic is the entry of a template's topic at a broker that replicates with no other.
var unrelatedTopic = Entry{Topic: true, Durable: true, Since: 2, Use: Subscribed, OfTemplate: true}

// putCopy lists a replicated template, or a topic of it, as a copy from the given log, if there is one.
// A site's log has the site's name in lower case.
func (r *router) putCopy(key Key, role Role, from string, epoch uint32) {
	numberAt := func(log string) uint32 { // differs between the sites, and between a template and its topic
		if key.Template {
			return 2 * uint32(log[0])
		}
		return 2*uint32(log[0]) + 1
	}
	e := topicSince(1, Subscribed)
	e.Role, e.OfTemplate, e.Lineage = role, !key.Template, Lineage{Queue: numberAt(strings.ToLower(r.Router)), From: from, Epoch: epoch}
	if from != "" {
		e.FromQueue = numberAt(from)
	}
	r.put(key, e)
}

// QUEUE 2.12, 7.11: the site B lists a replica by name, whose live topic the template of A has created.
func TestListedReplicaDoesNotHideItsLiveTemplate(t *testing.T) {
	for _, name := range []string{"x.y", "x.*"} {
		n := newNetwork(t)
		r, template := n.chain("A", "B", "C"), Key{"x", true}
		r[0].header.Logs = []string{"a"}
		r[0].putCopy(template, Live, "", 0)
		r[1].putCopy(template, Standby, "a", 0)
		r[1].putCopy(named(name), Standby, "a", 0)
		r[2].put(named(name), unrelatedTopic)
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
	for name, test := range map[string]func(n *network, a, b, c, d *router){
		"two standby sites still list it after a switchover": func(n *network, a, b, _, d *router) {
			a.header.Follows, b.header.Follows, d.header.Follows = []string{"d"}, []string{"a"}, []string{"a"}
			for _, key := range []Key{template, topic} {
				a.putCopy(key, Live, "", 0)
				b.putCopy(key, Standby, "a", 0)
				d.putCopy(key, Standby, "a", 0)
			}
			a.putCopy(template, Standby, "", 0)
			a.putCopy(topic, Standby, "", 0)
			d.putCopy(template, Live, "a", 1)
			d.putCopy(topic, Live, "a", 1)
			d.drop(topic)
			n.expect("x.y", "topic D / D", a)
		},
		"the last site of a chain has promoted it": func(n *network, a, b, c, d *router) {
			b.header.Follows, d.header.Follows = []string{"a"}, []string{"b"}
			a.putCopy(template, Live, "", 0)
			b.putCopy(template, Standby, "a", 0)
			d.putCopy(template, Standby, "b", 0)
			b.putCopy(topic, Standby, "a", 0)
			a.isolate()
			d.putCopy(topic, Live, "b", 1)
			n.expect("x.y", "topic D / D", d)
			c.put(topic, unrelatedTopic)
			c.merge(d)
			n.expect("x.y", "topic D / C D", d)
		},
		"a promoted site keeps only its tombstone": func(n *network, a, b, c, d *router) {
			b.putCopy(topic, Live, "", 0)
			b.isolate()
			n.connect(a, d)
			a.putCopy(template, Live, "b", 1)
			a.putCopy(topic, Live, "b", 1)
			a.drop(topic)
			c.put(topic, unrelatedTopic)
			n.expect("x.y", "topic wait / A C", a)
		},
		"a replaced site still lists it": func(n *network, a, b, c, _ *router) {
			a.putCopy(template, Live, "", 0)
			a.putCopy(topic, Live, "", 0)
			b.putCopy(template, Live, "a", 1)
			n.expect("x.y", "topic B / B", b)
			c.put(topic, unrelatedTopic)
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
