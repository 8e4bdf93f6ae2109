package server

import (
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"qdrouter/internal/smalldisk"
	"qdrouter/web"
)

func TestANewDataDirIsAnnounced(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "new", "data")
	conf := section("broker", "dataDir: "+dir)
	first := start(t, conf)
	first.awaitLog("(warning) Broker broker: " + dir + " holds no store")
	first.shutDown()
	second := start(t, conf)
	second.awaitLog("queues, in " + dir)
	if log := second.logText(); strings.Contains(log, "holds no store") {
		t.Errorf("the second start logged:\n%s", log)
	}
}

func TestMetricsFollowADiskThatOthersFill(t *testing.T) {
	if !smalldisk.Enter(t) {
		return
	}
	disk := smalldisk.New(t, 170<<20)
	r := start(t, section("broker", "dataDir: "+disk.Dir)+section("queue", "name: orders"))
	metric := func(name string) float64 {
		samples := r.brokerSamples()
		i := slices.IndexFunc(samples, func(s web.Sample) bool { return s.Name == name })
		if i < 0 {
			t.Fatalf("there is no metric %s", name)
		}
		return samples[i].Value
	}
	if full, size := metric("qdr_broker_full"), metric("qdr_broker_store_size_bytes"); full != 0 || size < 24<<20 {
		t.Errorf("at the start: full %v, size %v", full, size)
	}
	disk.Fill(100 << 20)
	eventually(t, "the full state", func() bool { return metric("qdr_broker_full") == 1 && metric("qdr_broker_disk_free_bytes") <= 100<<20 })
	disk.Release()
	eventually(t, "the end of the full state", func() bool { return metric("qdr_broker_full") == 0 })
}
