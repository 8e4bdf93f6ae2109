package server

import (
	"qdrouter/broker"
	"qdrouter/web"
)

// bridgeMetrics are the metrics of each replication bridge. The backlog is not among them: it is the depth of the source site's
// replication log, which has the metrics of a queue.
var bridgeMetrics = []struct {
	name, help string
	counter    bool
	value      func(b *broker.BridgeInfo) float64
}{
	{"qdr_replication_running", "1 while the bridge is replicating the queues of the source site", false, func(b *broker.BridgeInfo) float64 {
		if b.State == broker.BridgeRunning {
			return 1
		}
		return 0
	}},
	{"qdr_replication_promoting", "replicas that wait for the other site's handover", false, func(b *broker.BridgeInfo) float64 { return float64(b.Promoting) }},
	{"qdr_replication_lag_seconds", "delay between the last event at the source site and its application here", false,
		func(b *broker.BridgeInfo) float64 { return float64(b.Lag) / 1000 }},
	{"qdr_replication_events_total", "replication events applied", true, func(b *broker.BridgeInfo) float64 { return float64(b.Applied) }},
	{"qdr_replication_duplicates_total", "duplicate replication events dropped", true, func(b *broker.BridgeInfo) float64 { return float64(b.Duplicates) }},
	{"qdr_replication_gaps_total", "gaps detected in the sequence of replication events", true, func(b *broker.BridgeInfo) float64 { return float64(b.Gaps) }},
}

// bridgeSamples returns the replication metrics of the broker b, labelled with its name: those of each bridge, and the number of
// stale replicas.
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
