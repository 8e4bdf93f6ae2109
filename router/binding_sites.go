package router

import (
	"qdrouter/amqp"
	"qdrouter/internal/queuelink"
	"qdrouter/router/internal/catalog"
)

// A search for a durable subscription asks the broker of another site only if that site has reported
// the subscription's name. The interior routers keep those reports, so a site asks its interior
// router (QUEUE 7.4).

// siteSearchOpcode marks a request on an edge router's address lookup link that asks for the sites
// with a durable subscription. The body is a [queuelink.SubscriptionKey], and that of the reply a
// list of hosts.
const siteSearchOpcode = 3

// TrackSubscriptions forgets the durable subscriptions of one of this router's brokers, which is
// about to open. The broker must pass each that it loads, creates or ends to the result, which does
// not block. client is "" for a global subscription. The result is nil unless this is an edge
// router.
func (r *Router) TrackSubscriptions(broker string) func(client, name string, exists bool) {
	if r.opts.Mode != Edge {
		return nil
	}
	r.postCall(func(co *core) { co.catalog.ResetSubscriptions(broker) })
	return func(client, name string, exists bool) {
		n := -1
		if exists {
			n = 1
		}
		r.postCall(func(co *core) { co.catalog.CountSubscription(broker, queuelink.SubscriptionKey(client, name), n) })
	}
}

// findSites calls done with the brokers of other sites that may have a client's durable
// subscription, once it is known whether they are online. complete is false if the interior router
// could not be asked. done may run before findSites returns.
func (co *core) findSites(asker queuelink.TopicClient, src *amqp.Source, done func(hosts []queuelink.Host, complete bool)) {
	if queuelink.IsGlobal(src) {
		asker.Container = ""
	}
	key := queuelink.SubscriptionKey(asker.Container, asker.Name)
	switch e := co.edge; {
	case e == nil:
		done(co.catalog.SitesWith(key), true)
	case !co.catalog.Lists().HasTopicsAtSites():
		done(nil, true)
	case e.active() == nil || e.lookups.refused:
		done(nil, false)
	default:
		e.callDirectory(siteSearchOpcode, key, brokerRequestTimeout, func(reply *amqp.Message) {
			hosts, complete := decodeSites(reply)
			co.catalog.AfterUse(catalog.Use{Hosts: hosts}, func() { done(hosts, complete) })
		})
	}
}

// decodeSites returns the hosts in the reply to a search for sites. reply may be nil.
func decodeSites(reply *amqp.Message) (hosts []queuelink.Host, ok bool) {
	if reply == nil {
		return nil, false
	}
	list, ok := reply.Body.(amqp.List)
	for _, v := range list {
		if text, isText := v.(string); isText {
			hosts = append(hosts, queuelink.Host(text))
		}
	}
	return hosts, ok
}

// answerSiteSearch handles a request on the lookup link if it asks for the sites with a durable
// subscription, and reports whether it did.
func (srv *edgeServer) answerSiteSearch(q *Request) bool {
	m, err := amqp.DecodeMessage(q.Message)
	if err != nil || m.Properties == nil || intProperty(m, "opcode") != siteSearchOpcode {
		return false
	}
	key, _ := m.Body.(string)
	hosts := amqp.List{}
	if c := srv.core.open.all[q.Connection]; c != nil {
		for _, host := range srv.core.catalog.SitesFor(catalogConn{c}, key) {
			hosts = append(hosts, string(host))
		}
	}
	reply := amqp.Message{
		Properties: &amqp.Properties{To: m.Properties.ReplyTo, CorrelationID: m.Properties.CorrelationID},
		BodyKind:   amqp.BodyValue, Body: hosts,
	}
	srv.core.answer(q, m.Properties.ReplyTo.V, reply.Append(nil))
	return true
}
