package web

import "qdrouter/router"

// maxEdges limits how many edge routers have their own series in /metrics. The oldest connections are kept.
const maxEdges = 100

var neighbourMetrics = []struct {
	name, help string
	counter    bool
	value      func(*router.ConnectionTraffic) float64
}{
	{"qdr_neighbour_round_trip_seconds", "smoothed round-trip time to the router; 0 until it has been measured", false,
		func(t *router.ConnectionTraffic) float64 { return t.RoundTrip.Seconds() }},
	{"qdr_neighbour_sent_bytes_total", "bytes sent to the router", true, func(t *router.ConnectionTraffic) float64 { return float64(t.Sent) }},
	{"qdr_neighbour_received_bytes_total", "bytes received from the router", true, func(t *router.ConnectionTraffic) float64 { return float64(t.Received) }},
	{"qdr_neighbour_queueing_delay_seconds", "longest wait of a message for the network to the router in the last 3 to 6 seconds", false,
		func(t *router.ConnectionTraffic) float64 { return t.QueueingDelay.Seconds() }},
	{"qdr_neighbour_saturated", "1 if messages to the router have waited for the network during most of the last 3 to 6 seconds", false,
		func(t *router.ConnectionTraffic) float64 {
			if t.Saturated {
				return 1
			}
			return 0
		}},
}

// neighbourSamples returns the metrics of the connections to other routers, with a limited number of edge connections. The label is the
// router's id, so that a series outlasts a reconnection. Parallel connections share it.
func neighbourSamples(conns []router.ConnectionInfo, edges int) (samples []Sample) {
	first := map[string]int{} // the index of each router's samples
	for _, c := range conns {
		if c.Role == router.RoleEdge {
			edges--
		}
		if c.Traffic == nil || (c.Role == router.RoleEdge && edges < 0) {
			continue
		}
		if _, known := first[c.Container]; !known {
			first[c.Container] = len(samples)
			for _, m := range neighbourMetrics {
				samples = append(samples, Sample{Name: m.name, Help: m.help, Counter: m.counter, Labels: [][2]string{{"neighbour", c.Container}}})
			}
		}
		for i, m := range neighbourMetrics {
			s := &samples[first[c.Container]+i]
			if m.counter {
				s.Value += m.value(c.Traffic)
			} else {
				s.Value = max(s.Value, m.value(c.Traffic))
			}
		}
	}
	return samples
}
