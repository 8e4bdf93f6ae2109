package server

import (
	"qdrouter/web"
)

// samples returns the metrics that package web cannot get from the router core alone: the version, refusals, spans, certificates
// and brokers.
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
	for _, name := range s.profiles.names() {
		if days, ok := s.ProfileDaysLeft(name); ok {
			list = append(list, web.Sample{Name: "qdr_certificate_days_left", Help: "days until the certificate of an sslProfile expires",
				Labels: [][2]string{{"profile", name}}, Value: float64(days)})
		}
	}
	return append(list, s.brokerSamples()...)
}
