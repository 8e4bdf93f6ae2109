package web

import "testing"

// Addresses that differ only in invalid UTF-8 share a series, because Prometheus rejects duplicates.
func TestSeriesWithInvalidUTF8AreSummed(t *testing.T) {
	var samples []Sample
	for _, name := range []string{"a\xfe", "a\xff", "a\uFFFD", "b\xff"} {
		samples = append(samples, Sample{Name: "m", Labels: [][2]string{{"address", name}}, Value: 1})
	}
	for range 2 { // concurrent scrapes share their samples
		got := toFamilies(samples)[0].Metric
		if len(got) != 2 || got[0].Gauge.GetValue() != 3 || got[1].Gauge.GetValue() != 1 {
			t.Errorf("got the series %v, want two with the values 3 and 1", got)
		}
	}
}
