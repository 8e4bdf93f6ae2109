package web

import (
	"bytes"
	"compress/gzip"
	"fmt"
	"runtime"
	"slices"
	"strings"
	"testing"

	dto "github.com/prometheus/client_model/go"
	"google.golang.org/protobuf/encoding/protodelim"
	"google.golang.org/protobuf/proto"
)

var shop = Member{ID: "shop1", IsSite: true}

func pack(t *testing.T, samples ...Sample) []byte {
	t.Helper()
	return packFamilies(t, toFamilies(samples)...)
}

func packFamilies(t *testing.T, families ...*dto.MetricFamily) []byte {
	t.Helper()
	var packed bytes.Buffer
	w := gzip.NewWriter(&packed)
	for _, family := range families {
		if _, err := protodelim.MarshalTo(w, family); err != nil {
			t.Fatal(err)
		}
	}
	w.Close()
	return packed.Bytes()
}

func TestSiteCannotPoseAsAnotherRouter(t *testing.T) {
	for series, isKept := range map[[3]string]bool{
		{"qdr_queue_consumers", "queue", "shop1.sales"}:  true,
		{"qdr_problems", "kind", "queue-blocked"}:        true,
		{"qdr_queue_consumers", "queue", "sales"}:        false,
		{"qdr_queue_consumers", "queue", "shop12.sales"}: false,
		{"qdr_topic_flow_stopped", "topic", "prices"}:    false,
		{"qdr_problems", "instance", "hub1"}:             false,
		{"qdr_problems", "job", "other"}:                 false,
		{"qdr_problems", "__name__", "up"}:               false,
		{"qdr_known_broker_reachable", "router", "hub1"}: false,
		{"qdr_cluster_stalled", "cluster", "hubs"}:       false,
		{"qdr_problems", "site.group", "hubs"}:           false,
		{"qdr_problems", "..name..", "up"}:               false,
		{"qdr_problems", "", "any"}:                      false,
		{"qdr_queue.consumers", "kind", "any"}:           false,
		{"qdr_queue:consumers", "kind", "any"}:           false,
		{"up", "kind", "any"}:                            false,
	} {
		packed := pack(t, Sample{Name: series[0], Labels: [][2]string{{series[1], series[2]}}})
		for from, want := range map[Member]bool{shop: isKept, {ID: "hub2"}: true} {
			if families, err := unpackMetrics(packed, from); err != nil || (len(families) == 1) != want {
				t.Errorf("%v from %s: %v, error %v", series, from.ID, families, err)
			}
		}
	}
}

func TestSiteMetricsAreBounded(t *testing.T) {
	for want, packed := range map[string][]byte{
		"more than 20000 series":  pack(t, slices.Repeat([]Sample{{Name: "qdr_x"}}, maxSiteSeries+1)...),
		"4194304":                 pack(t, Sample{Name: "qdr_x", Help: strings.Repeat("x", maxSiteMetricsBytes)}),
		"more than 4194304 bytes": pack(t, Sample{Name: "qdr_x", Help: strings.Repeat("x", 3<<20)}, Sample{Name: "qdr_y", Help: strings.Repeat("x", 3<<20)}),
		"gzip":                    []byte("not compressed"),
	} {
		if _, err := unpackMetrics(packed, shop); !strings.Contains(fmt.Sprint(err), want) {
			t.Errorf("error %v, want %q", err, want)
		}
	}
}

func TestSmallReplyOfSiteCannotGrowAtHub(t *testing.T) {
	long := strings.Repeat("x", 1<<20)
	gauge := &dto.Metric{Gauge: &dto.Gauge{}}
	buckets := func(n int) *dto.Histogram { return &dto.Histogram{Bucket: slices.Repeat([]*dto.Bucket{{}}, n)} }
	family := func(name string, kind dto.MetricType, n int, m *dto.Metric) []byte {
		return packFamilies(t, &dto.MetricFamily{Name: &name, Type: &kind, Metric: slices.Repeat([]*dto.Metric{m}, n)})
	}
	histogram := func(m *dto.Metric) []byte { return family("qdr_x", dto.MetricType_HISTOGRAM, 1, m) }
	const tooLong, tooManySeries, tooManyObjects = "4194304 bytes as text", "20000 series", "160000 series, labels and values"
	for name, tt := range map[string]struct {
		packed []byte
		want   string
	}{
		"a long label on each bucket": {histogram(&dto.Metric{Label: []*dto.LabelPair{{Name: new("a"), Value: &long}}, Histogram: buckets(100)}), tooLong},
		"a long name on each series":  {family("qdr_"+long, dto.MetricType_GAUGE, 100, gauge), tooLong},
		"buckets":                     {histogram(&dto.Metric{Histogram: buckets(maxSiteSeries)}), tooManySeries},
		"quantiles": {family("qdr_x", dto.MetricType_SUMMARY, 1,
			&dto.Metric{Summary: &dto.Summary{Quantile: slices.Repeat([]*dto.Quantile{{}}, maxSiteSeries)}}), tooManySeries},
		"empty series":   {family("qdr_x", dto.MetricType_GAUGE, 1e6, &dto.Metric{}), tooManyObjects},
		"empty labels":   {histogram(&dto.Metric{Label: slices.Repeat([]*dto.LabelPair{{}}, 1e6)}), tooManyObjects},
		"empty families": {packFamilies(t, slices.Repeat([]*dto.MetricFamily{{}}, maxSiteObjects+1)...), tooManyObjects},
		"native buckets": {histogram(&dto.Metric{Histogram: &dto.Histogram{PositiveDelta: make([]int64, 1e6)}}), tooManyObjects},
		"unknown type":   {family("qdr_x", 99, 1, gauge), "unknown metric type"},
	} {
		var before, after runtime.MemStats
		runtime.ReadMemStats(&before)
		_, err := unpackMetrics(tt.packed, shop)
		runtime.ReadMemStats(&after)
		if allocated := after.TotalAlloc - before.TotalAlloc; !strings.Contains(fmt.Sprint(err), tt.want) || allocated > 32<<20 {
			t.Errorf("%s: error %.100v after allocating %d bytes, want %q", name, err, allocated, tt.want)
		}
	}
}

func TestSiteMayUseAllItsSeries(t *testing.T) {
	samples := make([]Sample, maxSiteSeries)
	for i := range samples {
		samples[i] = Sample{Name: fmt.Sprint("qdr_x", i%100), Help: "two\nlines", Value: float64(i),
			Labels: [][2]string{{"broker", "shop1"}, {"queue", fmt.Sprint("shop1.q\n", i)}, {"a", "1"}, {"b", "2"}, {"c", "3"}}}
	}
	families, err := unpackMetrics(pack(t, samples...), shop)
	if err != nil || !slices.EqualFunc(families, toFamilies(samples), func(a, b *dto.MetricFamily) bool { return proto.Equal(a, b) }) {
		t.Errorf("%d families, error %v", len(families), err)
	}
}
