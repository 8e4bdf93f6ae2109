package smoke

import (
	"archive/tar"
	"bytes"
	"encoding/json"
	"flag"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/klauspost/compress/zstd"

	"qdrouter/tests/freeport"
	. "qdrouter/tests/internal/client"
	"qdrouter/tests/internal/rig"
	. "qdrouter/tests/internal/testbed"
)

var (
	writingRelease = flag.Int("stored.release", 0, "N of the release 0.N.0 whose fixtures TestWriteStoredFixtures writes")
	writingProgram = flag.String("stored.program", "", "the qdrouterd of that release")
)

// TestWriteStoredFixtures writes the fixtures in testdata. Run it once for each release, with a
// qdrouterd built from the commit that CHANGELOG.md lists, and never replace an existing fixture:
//
//	go test ./tests/smoke -run TestWriteStoredFixtures -stored.release 5 -stored.program /path/to/qdrouterd
func TestWriteStoredFixtures(t *testing.T) {
	if *writingProgram == "" {
		t.Skip("writes fixtures only with -stored.program")
	}
	for _, kind := range fixtureKinds {
		t.Run(kind, func(t *testing.T) { storedFixture{*writingRelease, kind}.write(t) })
	}
	if *writingRelease == 5 {
		t.Run("follower", writeFollowerFixture)
	}
}

func (f storedFixture) write(t *testing.T) {
	dir, manifest := t.TempDir(), fixtureManifest{}
	if f.kind == cluster {
		manifest.Members = fmt.Sprintf("A=127.0.0.1:%d,B=127.0.0.1:%d,C=127.0.0.1:%d", freeport.Get(t), freeport.Get(t), freeport.Get(t))
	}
	routers := f.routers(t, manifest.Members, func(id string) string { return filepath.Join(dir, id) })
	for _, r := range routers {
		r.Program = *writingProgram
	}
	Start(routers...)
	serving := routers[0]
	if f.kind == cluster {
		serving = (&Cluster{T: t, Members: routers}).AwaitLeader()
		if serving.ID == "C" {
			t.Fatal("C has to be a follower: run the test again")
		}
	}
	b := f.brokerAt(t, serving)
	b.Await("queue", "work", nil)
	for _, feature := range f.features() {
		feature.early(b)
	}
	if f.kind == cluster {
		forceSnapshots(b, dir)
	}
	time.Sleep(3 * time.Second) // No attribute shows the end of the background writes and of the journal's flush.
	for _, feature := range f.features() {
		if feature.late != nil {
			feature.late(b)
		}
	}
	manifest.Reported = reportOf(t, serving, f.release)
	for _, r := range routers {
		if f.kind == stopped {
			r.Process.Terminate(t)
		} else {
			r.Process.Kill()
		}
	}
	store, err := os.ReadFile(filepath.Join(dir, "A", "queues.db"))
	must(t, err)
	if f.kind != stopped && bytes.Contains(store, []byte(lateMessage)) {
		t.Fatal("the journal was flushed before the kill: run the test again")
	}
	manifest.pack(t, dir, f.path())
}

// forceSnapshots writes more Raft entries than the snapshot threshold, and waits for each member's snapshot.
func forceSnapshots(b storedBroker, dir string) {
	b.MustCreate("queue", "filler", Attributes{"maxCount": 1, "limitPolicy": "ring"})
	l := b.session.Sender(Named, "filler")
	for range 1024 {
		l.Put(Durable(""))
	}
	rig.Eventually(b.T, Patience, func() bool {
		snapshots, _ := filepath.Glob(filepath.Join(dir, "*", "snapshot.json"))
		return len(snapshots) == 3
	}, func() string { return "a member has no snapshot" })
}

// A fixtureManifest is stored in a fixture beside the data directories.
type fixtureManifest struct {
	Members  string            `json:",omitempty"`
	Reported map[string]string // the release's last reportOf
}

const manifestFile = "manifest.json"

// reportOf returns the stored attributes of a router's entities, by "TYPE NAME ATTRIBUTE". The ids
// and owners come from the broker's $qd. records.
func reportOf(t testing.TB, r *Router, release int) map[string]string {
	report := map[string]string{}
	for _, column := range []struct {
		entityType, attribute string
		since                 int
	}{
		{"broker", "corruptMessages", 2}, {"broker", "storeId", 4}, {"brokerCluster", "clusterID", 2},
		{"queue", "msgDepth", 2}, {"queue", "chargedTo", 3},
		{"subscription", "msgDepth", 2}, {"subscription", "topic", 2}, {"subscription", "selector", 2}, {"subscription", "clientId", 2},
	} {
		if column.since > release {
			continue
		}
		for _, row := range r.Query(t, column.entityType, "name", column.attribute) {
			if value := row[column.attribute]; value != nil {
				report[fmt.Sprint(column.entityType, " ", row["name"], " ", column.attribute)] = fmt.Sprint(value)
			}
		}
	}
	return report
}

// expectAt waits until a router reports every value that the release reported.
func (m fixtureManifest) expectAt(t testing.TB, r *Router) {
	t.Helper()
	var got, missing map[string]string
	rig.Eventually(t, Patience, func() bool {
		got, missing = reportOf(t, r, never), maps.Clone(m.Reported)
		maps.DeleteFunc(missing, func(key, want string) bool { return got[key] == want })
		return len(missing) == 0
	}, func() string { return fmt.Sprintf("router %s reports %q, want also %q", r.ID, got, missing) })
}

// pack writes the manifest and the files under dir to an archive, without owners and times.
func (m fixtureManifest) pack(t testing.TB, dir, path string) {
	text, err := json.MarshalIndent(m, "", "  ")
	must(t, err)
	must(t, os.WriteFile(filepath.Join(dir, manifestFile), text, 0o600))
	var packed bytes.Buffer
	compressor, err := zstd.NewWriter(&packed, zstd.WithEncoderLevel(zstd.SpeedBestCompression), zstd.WithWindowSize(16<<20))
	must(t, err)
	archive := tar.NewWriter(compressor)
	must(t, fs.WalkDir(os.DirFS(dir), ".", func(name string, entry fs.DirEntry, err error) error {
		if err != nil || entry.IsDir() || entry.Name() == "log.reserve" { // 16 MiB of zeros, which a member recreates
			return err
		}
		data, err := os.ReadFile(filepath.Join(dir, name))
		must(t, err)
		must(t, archive.WriteHeader(&tar.Header{Name: name, Mode: 0o600, Size: int64(len(data))}))
		_, err = archive.Write(data)
		return err
	}))
	must(t, archive.Close())
	must(t, compressor.Close())
	must(t, os.MkdirAll(filepath.Dir(path), 0o755))
	must(t, os.WriteFile(path, packed.Bytes(), 0o644))
}

// unpackFixture extracts an archive into dir, and returns its manifest.
func unpackFixture(t testing.TB, path, dir string) (m fixtureManifest) {
	t.Helper()
	packed, err := os.ReadFile(path)
	must(t, err)
	unpacked, err := zstd.NewReader(bytes.NewReader(packed), zstd.WithDecoderConcurrency(1))
	must(t, err)
	defer unpacked.Close()
	for archive := tar.NewReader(unpacked); ; {
		header, err := archive.Next()
		if err == io.EOF {
			return m
		}
		must(t, err)
		data, err := io.ReadAll(archive)
		must(t, err)
		if header.Name == manifestFile {
			must(t, json.Unmarshal(data, &m))
			continue
		}
		name := filepath.Join(dir, header.Name)
		must(t, os.MkdirAll(filepath.Dir(name), 0o700))
		must(t, os.WriteFile(name, data, 0o600))
	}
}

func must(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}
