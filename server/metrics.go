package server

import (
	"maps"
	"slices"
	"time"

	"qdrouter/security"
	"qdrouter/web"
)

// samples returns the metrics that package web cannot get from the router core alone: the version, refusals, spans, problems, certificates,
// connectors, rate limits and brokers.
func (s *Server) samples() []web.Sample {
	f := s.router.Failures()
	const refusals = "links and connections refused, and connections that failed"
	list := []web.Sample{
		{Name: "qdr_build_info", Help: "always 1; the label gives the router's version", Labels: [][2]string{{"version", s.opts.Version}}, Value: 1},
		{Name: "qdr_slow_consumer_settlements_total", Help: "deliveries settled on behalf of a slow consumer", Counter: true, Value: float64(s.router.SlowConsumerSettlements())},
		{Name: "qdr_refusals_total", Help: refusals, Counter: true, Labels: [][2]string{{"what", "link"}}, Value: float64(f.LinksRefused)},
		{Name: "qdr_refusals_total", Help: refusals, Counter: true, Labels: [][2]string{{"what", "connection"}}, Value: float64(f.ConnectionsRefused)},
		{Name: "qdr_refusals_total", Help: refusals, Counter: true, Labels: [][2]string{{"what", "connection failed"}}, Value: float64(f.ConnectionsFailed)},
	}
	if t := s.Tracing(); t.Endpoint != "" {
		const spans = "spans of traced messages, by outcome"
		list = append(list,
			web.Sample{Name: "qdr_spans_total", Help: spans, Counter: true, Labels: [][2]string{{"outcome", "sent"}}, Value: float64(t.Spans)},
			web.Sample{Name: "qdr_spans_total", Help: spans, Counter: true, Labels: [][2]string{{"outcome", "dropped"}}, Value: float64(t.Dropped)})
	}
	return slices.Concat(list, s.problemSamples(), s.sharedSamples(), s.connectorSamples(), s.knownBrokerSamples(), s.certificateSamples(), s.rateLimitSamples(), s.brokerSamples())
}

// connectorSamples returns the state of each connector.
func (s *Server) connectorSamples() (samples []web.Sample) {
	down := map[string]bool{} // a derived name can equal a configured one
	s.mu.Lock()
	for c := range s.connectors.All() {
		down[c.name] = down[c.name] || !c.connected()
	}
	s.mu.Unlock()
	for name := range down {
		samples = append(samples, web.Sample{Name: "qdr_connector_up", Help: "1 while the connector has a connection",
			Labels: [][2]string{{"connector", name}}, Value: oneIf(!down[name])})
	}
	return samples
}

// knownBrokerSamples returns the state of each embedded broker that this router knows in its network. A site of a roster
// has none, because its hubs report them, and each scrape would make it watch those brokers.
func (s *Server) knownBrokerSamples() (samples []web.Sample) {
	if s.roster.isSite.Load() {
		return nil
	}
	online := map[[2]string]bool{} // a broker whose store was replaced is known twice
	for _, b := range s.router.KnownBrokers() {
		at, name := b.Host.Names()
		host := [2]string{at, name}
		online[host] = online[host] || b.Online
	}
	for host := range online {
		samples = append(samples, web.Sample{Name: "qdr_known_broker_reachable", Help: "1 while this router can reach an embedded broker that it knows in its network",
			Labels: [][2]string{{"broker", host[1]}, {"router", host[0]}}, Value: oneIf(online[host])})
	}
	return samples
}

// rateLimitSamples returns the effect of each rate limit in each vhost. They name no user, because /metrics needs no login.
func (s *Server) rateLimitSamples() (samples []web.Sample) {
	rates := s.policy.Rates()
	for _, vhost := range slices.Sorted(maps.Keys(rates)) {
		stats, slowed := rates[vhost], map[string]float64{}
		for _, limits := range stats.SlowedUsers {
			for _, limit := range limits {
				slowed[limit]++
			}
		}
		for _, limit := range slices.Sorted(maps.Keys(stats.Delays)) {
			labels := [][2]string{{"vhost", vhost}, {"limit", limit}}
			samples = append(samples,
				web.Sample{Name: "qdr_rate_limit_delays_total", Help: "times that a user had to wait for a rate limit", Counter: true,
					Labels: labels, Value: float64(stats.Delays[limit])},
				web.Sample{Name: "qdr_rate_limit_slowed_users", Help: "users who have waited for a rate limit in the last 2 seconds",
					Labels: labels, Value: slowed[limit]})
		}
	}
	return samples
}

// certificateSamples returns the expiry of each sslProfile that has a certificate. promtool rejects qdr_certificate_days_left for
// its unit, but existing alerts use that name.
func (s *Server) certificateSamples() (samples []web.Sample) {
	now := time.Now()
	for _, name := range s.profiles.names() {
		p := s.profiles.get(name)
		if p == nil { // deleted meanwhile
			continue
		}
		expiry, _ := p.Expires(now)
		if expiry.IsZero() {
			continue
		}
		labels := [][2]string{{"profile", name}}
		samples = append(samples,
			web.Sample{Name: "qdr_certificate_expiry_timestamp_seconds", Help: "Unix time at which the certificate chain of an sslProfile expires",
				Labels: labels, Value: float64(expiry.Unix())},
			web.Sample{Name: "qdr_certificate_days_left", Help: "days until the certificate of an sslProfile expires; prefer qdr_certificate_expiry_timestamp_seconds",
				Labels: labels, Value: float64(security.DaysLeft(expiry, now))})
	}
	return samples
}
