package server

import (
	"context"
	"errors"
	"fmt"
	"time"

	"qdrouter/amqp"
	"qdrouter/config/roster"
	"qdrouter/internal/access"
	"qdrouter/router"
	"qdrouter/web"
)

// This file fetches the metrics of a fleet's routers for a hub's /metrics?router=ID (WEB 2.9).

// forwardedScrapeLimit is how long a router may take to send its metrics. It is below Prometheus's default timeout of 10 seconds.
const forwardedScrapeLimit = 8 * time.Second

// fleetMonitor implements [web.Fleet].
type fleetMonitor struct{ *Server }

func (f fleetMonitor) Members() (all []web.Member) {
	r := f.Sites()
	for _, id := range r.HubIDs() {
		all = append(all, web.Member{ID: id, Group: roster.HubGroup})
	}
	for _, site := range r.Sites() {
		all = append(all, web.Member{ID: site.Name, Group: site.Group.Name, IsSite: true})
	}
	return all
}

func (f fleetMonitor) Member(id string) (web.Member, bool) {
	r := f.Sites()
	return web.Member{ID: id, Group: r.GroupOf(id), IsSite: r.Site(id) != nil}, r.GroupOf(id) != ""
}

// Metrics asks a member's agent. The reply address is random and serves one request, so no other router can answer.
func (f fleetMonitor) Metrics(ctx context.Context, m web.Member) ([]byte, error) {
	self, agent := f.cfg.Router().Str("id"), access.InteriorAgent(m.ID)
	if m.IsSite {
		agent = access.EdgeAgent(m.ID)
	}
	switch {
	case m.ID == self:
		return f.monitor.PackedMetrics()
	case !f.router.Reaches(agent):
		return nil, errors.New("it is not connected")
	}
	local, replies := "temp."+router.RandomName(), make(chan []byte, 1)
	defer f.router.Subscribe(local, true, func(q *router.Request) {
		select {
		case replies <- q.Message:
		default:
		}
		q.Settle(amqp.StateAccepted)
	})()
	request := amqp.Message{
		Properties:            &amqp.Properties{To: amqp.Some(agent), ReplyTo: amqp.Some("_topo/0/" + self + "/" + local), CorrelationID: local},
		ApplicationProperties: amqp.Map{{Key: "operation", Value: access.GetMetrics}}, BodyKind: amqp.BodyValue, Body: amqp.Map{},
	}
	f.router.Send(agent, request.Append(nil))
	limit := time.NewTimer(forwardedScrapeLimit)
	defer limit.Stop()
	select {
	case reply := <-replies:
		return metricsIn(reply, m)
	case <-limit.C:
		return nil, fmt.Errorf("it has not answered within %v", forwardedScrapeLimit)
	case <-ctx.Done():
		return nil, ctx.Err()
	case <-f.quit:
		return nil, errors.New("the hub is stopping")
	}
}

// maxSiteReply bounds a site's reply, whose metrics are compressed.
const maxSiteReply = 1 << 20

// metricsIn returns the body of a member's reply to GET-METRICS.
func metricsIn(reply []byte, from web.Member) ([]byte, error) {
	if from.IsSite && len(reply) > maxSiteReply {
		return nil, fmt.Errorf("its answer has more than %d bytes", maxSiteReply)
	}
	if m, err := amqp.DecodeMessage(reply); err == nil {
		if packed, ok := m.Body.([]byte); ok {
			return packed, nil
		}
	}
	return nil, errors.New("it has refused the request for its metrics")
}

// PackedMetrics answers GET-METRICS.
func (s agentServer) PackedMetrics() ([]byte, error) { return s.monitor.PackedMetrics() }
