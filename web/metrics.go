package web

import (
	"net/http"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/collectors"
	dto "github.com/prometheus/client_model/go"

	"qdrouter/router"
)

// maxScrapes limits concurrent scrapes. A further scrape aborts the oldest, so that clients that do not read their responses cannot
// lock others out.
const maxScrapes = 20

// A scrape keeps its series in memory until the client has read them. Scrapes of many queues are therefore limited to maxScrapedSeries
// in all, but not to fewer than minScrapes.
const (
	maxScrapedSeries = 2_000_000
	minScrapes       = 3
)

// A scrapeLimiter tracks the scrapes in progress, oldest first.
type scrapeLimiter struct {
	mu     sync.Mutex
	active []*http.ResponseController
	series atomic.Int64 // of the brokers, in the latest scrape
}

// limit returns how many scrapes may be in progress.
func (s *scrapeLimiter) limit() int {
	return int(min(maxScrapes, max(minScrapes, maxScrapedSeries/(s.series.Load()+1))))
}

// wrap returns a handler that runs h for a limited number of requests at a time.
func (s *scrapeLimiter) wrap(h http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		mine := http.NewResponseController(w)
		s.mu.Lock()
		s.active = append(s.active, mine)
		for len(s.active) > s.limit() {
			_ = s.active[0].SetWriteDeadline(time.Now()) // makes its handler return
			s.active = s.active[1:]
		}
		s.mu.Unlock()
		defer func() {
			s.mu.Lock()
			defer s.mu.Unlock()
			if i := slices.Index(s.active, mine); i >= 0 {
				s.active = slices.Delete(s.active, i, i+1)
			}
		}()
		h.ServeHTTP(w, r)
	})
}

// A statistic is one of the metrics that Qpid Dispatch 1.19 exports.
type statistic struct {
	name, help string
	kind       dto.MetricType
	value      func(*router.RouterStats) uint64
}

const (
	gauge   = dto.MetricType_GAUGE
	counter = dto.MetricType_COUNTER
)

// statistics are in the order of WEB 2.2.
var statistics = []statistic{
	{"qdr_connections_total", "open connections of all roles", gauge, func(s *router.RouterStats) uint64 { return s.ConnectionCount }},
	{"qdr_links_total", "open links of all kinds", gauge, func(s *router.RouterStats) uint64 { return s.LinkCount }},
	{"qdr_addresses_total", "addresses in use", gauge, func(s *router.RouterStats) uint64 { return s.AddrCount }},
	{"qdr_routers_total", "other interior routers known; 0 on standalone and edge routers", gauge, func(s *router.RouterStats) uint64 { return s.NodeCount }},
	{"qdr_link_routes_total", "configured link routes", gauge, func(s *router.RouterStats) uint64 { return s.LinkRouteCount }},
	{"qdr_auto_links_total", "configured autolinks", gauge, func(s *router.RouterStats) uint64 { return s.AutoLinkCount }},
	{"qdr_presettled_deliveries_total", "presettled deliveries completed", counter, func(s *router.RouterStats) uint64 { return s.Presettled }},
	{"qdr_dropped_presettled_deliveries_total", "presettled deliveries dropped", counter, func(s *router.RouterStats) uint64 { return s.DroppedPresettled }},
	{"qdr_accepted_deliveries_total", "deliveries accepted", counter, func(s *router.RouterStats) uint64 { return s.Accepted }},
	{"qdr_released_deliveries_total", "deliveries released", counter, func(s *router.RouterStats) uint64 { return s.Released }},
	{"qdr_rejected_deliveries_total", "deliveries rejected", counter, func(s *router.RouterStats) uint64 { return s.Rejected }},
	{"qdr_modified_deliveries_total", "deliveries modified", counter, func(s *router.RouterStats) uint64 { return s.Modified }},
	{"qdr_deliveries_ingress_total", "deliveries received from endpoints", counter, func(s *router.RouterStats) uint64 { return s.Ingress }},
	{"qdr_deliveries_egress_total", "deliveries sent to endpoints", counter, func(s *router.RouterStats) uint64 { return s.Egress }},
	{"qdr_deliveries_transit_total", "deliveries forwarded to other routers", counter, func(s *router.RouterStats) uint64 { return s.Transit }},
	{"qdr_deliveries_ingress_route_container_total", "deliveries received from route containers", counter, func(s *router.RouterStats) uint64 { return s.IngressRouteContainer }},
	{"qdr_deliveries_egress_route_container_total", "deliveries sent to route containers", counter, func(s *router.RouterStats) uint64 { return s.EgressRouteContainer }},
	{"qdr_deliveries_delayed_1sec_total", "deliveries settled after more than one second, at most ten", counter, func(s *router.RouterStats) uint64 { return s.Delayed1Sec }},
	{"qdr_deliveries_delayed_10sec_total", "deliveries settled after more than ten seconds", counter, func(s *router.RouterStats) uint64 { return s.Delayed10Sec }},
	{"qdr_deliveries_stuck_total", "deliveries currently unsettled for more than ten seconds", gauge, func(s *router.RouterStats) uint64 { return s.Stuck }},
	{"qdr_links_blocked_total", "links currently without credit for more than ten seconds", gauge, func(s *router.RouterStats) uint64 { return uint64(s.LinksBlocked) }},
	{"qdr_deliveries_redirected_to_fallback_total", "deliveries redirected to a fallback destination", counter, func(s *router.RouterStats) uint64 { return s.RedirectedToFallback }},
}

// family returns the statistic as a Prometheus metric family.
func (s *statistic) family(stats *router.RouterStats) *dto.MetricFamily {
	value := float64(s.value(stats))
	m := &dto.Metric{}
	if s.kind == gauge {
		m.Gauge = &dto.Gauge{Value: &value}
	} else {
		m.Counter = &dto.Counter{Value: &value}
	}
	return &dto.MetricFamily{Name: &s.name, Help: &s.help, Type: &s.kind, Metric: []*dto.Metric{m}}
}

// A Sample is one value of a metric.
type Sample struct {
	Name, Help string
	Counter    bool // a counter rather than a gauge
	Labels     [][2]string
	Value      float64
}

// toFamilies groups samples into Prometheus metric families, in the order in which their names first occur. It replaces invalid
// UTF-8 in label values, which would fail the whole scrape. Samples whose labels become equal are summed, because a series must be
// unique. samples is not modified.
func toFamilies(samples []Sample) (all []*dto.MetricFamily) {
	const replacement = "\uFFFD"
	byName := map[string]*dto.MetricFamily{}
	sums := map[string]*float64{} // of the series whose labels contain the replacement
	var labels []*dto.LabelPair
	ambiguous := false
	for i := range samples {
		s := &samples[i]
		family := byName[s.Name]
		if family == nil {
			kind := gauge
			if s.Counter {
				kind = counter
			}
			family = &dto.MetricFamily{Name: &s.Name, Help: &s.Help, Type: &kind}
			all, byName[s.Name] = append(all, family), family
		}
		if i == 0 || !slices.Equal(s.Labels, samples[i-1].Labels) { // the series of one queue share their labels
			labels, ambiguous = nil, false
			for j := range s.Labels {
				text := strings.ToValidUTF8(s.Labels[j][1], replacement)
				ambiguous = ambiguous || strings.Contains(text, replacement)
				labels = append(labels, &dto.LabelPair{Name: &s.Labels[j][0], Value: &text})
			}
		}
		m, value := &dto.Metric{Label: labels}, &s.Value
		if ambiguous {
			series := s.Name
			for _, label := range m.Label {
				series += strconv.Quote(label.GetValue())
			}
			if sum := sums[series]; sum != nil {
				*sum += s.Value
				continue
			}
			value = new(s.Value)
			sums[series] = value
		}
		if s.Counter {
			m.Counter = &dto.Counter{Value: value}
		} else {
			m.Gauge = &dto.Gauge{Value: value}
		}
		family.Metric = append(family.Metric, m)
	}
	return all
}

// newGatherer returns the source of /metrics. It gives one snapshot of the router's statistics, followed by the collectors' metrics
// (WEB 2.3, 2.7). Unless named is set, it omits the metrics whose labels name addresses, queues, brokers or routers.
func (m *Monitor) newGatherer(named bool) prometheus.Gatherer {
	more := prometheus.NewRegistry()
	more.MustRegister(collectors.NewGoCollector(), collectors.NewProcessCollector(collectors.ProcessCollectorOpts{}))
	return prometheus.GathererFunc(func() ([]*dto.MetricFamily, error) {
		stats, err := queryCore(m, "stats", m.router.Stats)
		if err != nil {
			return nil, err
		}
		var all []*dto.MetricFamily
		for i := range statistics {
			all = append(all, statistics[i].family(&stats))
		}
		all = append(all, toFamilies([]Sample{withheldSample(named)})...)
		if named {
			all = append(all, toFamilies(m.addresses.samples(m.router.AddressesWithUnused(), m.router.Links()))...)
			all = append(all, toFamilies(neighbourSamples(m.router.Connections(), maxEdges))...)
		}
		if named && m.Samples != nil {
			shared, _, _ := m.queries.Do("samples", func() (any, error) {
				samples := m.Samples()
				m.scrapes.series.Store(int64(len(samples)))
				return toFamilies(samples), nil
			})
			all = append(all, shared.([]*dto.MetricFamily)...)
		}
		others, err := more.Gather()
		return append(all, others...), err
	})
}
