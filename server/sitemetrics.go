package server

import (
	"qdrouter/broker"
	"qdrouter/web"
)

// bridgeMetrics are the metrics of each bridge from another site. How far behind that is, the log of the other site says, which is a
// queue like any other.
var bridgeMetrics = []struct {
	name, help string
	counter    bool
	value      func(b *broker.BridgeInfo) float64
}{
	{"qdr_replication_running", "1 while copies follow the queues of the other site", false, func(b *broker.BridgeInfo) float64 {
		if b.State == broker.BridgeRunning {
			return 1
		}
		return 0
	}},
	{"qdr_replication_promoting", "replicas that wait for the other site's handover", false, func(b *broker.BridgeInfo) float64 { return float64(b.Promoting) }},
	{"qdr_replication_lag_seconds", "time from what happened there until it had happened here, for the last event", false,
		func(b *broker.BridgeInfo) float64 { return float64(b.Lag) / 1000 }},
	{"qdr_replication_events_total", "events that have taken effect", true, func(b *broker.BridgeInfo) float64 { return float64(b.Applied) }},
	{"qdr_replication_duplicates_total", "events that came again and were dropped", true, func(b *broker.BridgeInfo) float64 { return float64(b.Duplicates) }},
	{"qdr_replication_gaps_total", "times that events were missing", true, func(b *broker.BridgeInfo) float64 { return float64(b.Gaps) }},
}

func bridgeSamples(name string, b *broker.Broker) (samples []web.Sample) {
	bridges := b.Bridges()
	if stale := b.StaleReplicas(); stale > 0 || len(bridges) > 0 {
		samples = append(samples, web.Sample{Name: "qdr_replication_stale_replicas", Help: "replicas whose queue is no longer replicated to them",
			Labels: [][2]string{{"broker", name}}, Value: float64(stale)})
	}
	for _, m := range bridgeMetrics {
		for _, i := range bridges {
			samples = append(samples, web.Sample{Name: m.name, Help: m.help, Counter: m.counter,
				Labels: [][2]string{{"broker", name}, {"bridge", i.Definition.Name}}, Value: m.value(&i)})
		}
	}
	return samples
}
