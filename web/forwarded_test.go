package web

import (
	"bytes"
	"compress/gzip"
	"fmt"
	"slices"
	"strings"
	"testing"

	"google.golang.org/protobuf/encoding/protodelim"
)

var shop = Member{ID: "shop1", IsSite: true}

func pack(t *testing.T, samples ...Sample) []byte {
	t.Helper()
	var packed bytes.Buffer
	w := gzip.NewWriter(&packed)
	for _, family := range toFamilies(samples) {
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
