package management

import (
	"errors"
	"sync"
	"sync/atomic"
	"testing"

	"qdrouter/broker/queue"
	brokerstore "qdrouter/broker/store"
	"qdrouter/management/internal/sections"
)

// mixedStore is the store of a cluster that has a member of version 3 until upgraded is set.
type mixedStore struct {
	*brokerstore.Store
	upgraded atomic.Bool
	version  atomic.Int64 // of that member, if it is higher
}

func (s *mixedStore) RequireVersion(version int, feature string) error {
	if version <= max(3, int(s.version.Load())) || s.upgraded.Load() {
		return nil
	}
	return errors.New(feature + " needs an upgrade")
}

// newMixedFixture starts the broker b on a mixedStore. base is the configuration without the given sections.
func newMixedFixture(t *testing.T, sections string) (f *fixture, mixed *mixedStore, base string) {
	t.Helper()
	dir := t.TempDir()
	files, err := brokerstore.Open(dir, brokerstore.Options{Logf: t.Logf})
	if err != nil {
		t.Fatal(err)
	}
	mixed, base = &mixedStore{Store: files}, "broker {\n name: b\n dataDir: "+dir+"\n}\n"
	f = newFixture(t, base+sections)
	f.server.store = mixed
	if err := f.LoadQueues(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = f.server.Broker("b").Close() })
	return f, mixed, base
}

func TestSkippedSectionsAreAppliedWhenTheLastMemberIsUpgraded(t *testing.T) {
	f, mixed, _ := newMixedFixture(t, "queue {\n name: prices\n lastValueKey: k\n}\ntopic {\n name: news\n}\nsubscription {\n name: news::audit\n}\n")
	expect := func(when string, want bool) {
		t.Helper()
		for _, name := range []string{"prices", "news::audit"} {
			if got := storedQueues(f.server.Broker("b"))[name] != nil; got != want {
				t.Errorf("%s: %s exists: %v, want %v", when, name, got, want)
			}
		}
	}
	f.RetrySections("b")
	expect("with an older member", false)
	if len(f.logs.find("needs an upgrade")) == 0 {
		t.Error("the log does not say why the sections are skipped")
	}

	mixed.upgraded.Store(true)
	f.RetrySections("b")
	expect("after the upgrade", true)

	f.want(t, statusNoContent, "", nil, "operation=DELETE", "type=queue", "name=prices")
	f.want(t, statusNoContent, "", nil, "operation=DELETE", "type=subscription", "name=news::audit")
	f.RetrySections("b")
	expect("after a request has deleted them", false)
}

func TestUpgradeCreatesASkippedSectionWhoseRecordAnOlderLeaderHasDropped(t *testing.T) {
	f, mixed, _ := newMixedFixture(t, "queue {\n name: prices\n lastValueKey: k\n}\n")
	f.storeRecord("b", `{"digests":{}}`)
	mixed.upgraded.Store(true)
	f.RetrySections("b")
	if _, ok := f.server.Broker("b").Queue("prices"); !ok {
		t.Error("the queue is not created")
	}
}

func TestReloadRemovesASectionThatWasSkipped(t *testing.T) {
	f, _, base := newMixedFixture(t, "queue {\n name: prices\n lastValueKey: k\n}\n")
	for range 2 {
		if r, err := f.Reload(parseFile(t, base)); err != nil || len(r.Failed) > 0 {
			t.Fatalf("got %+v, %v", r, err)
		}
	}
}

// A oneQueueHost has the same queue under every name.
type oneQueueHost struct {
	sectionHost
	stored *queue.Definition
}

func (h oneQueueHost) Lookup(string, string) *queue.Definition { return h.stored }

func TestSettingsOfEverySectionTypeHaveADigest(t *testing.T) {
	for _, d := range []queue.Definition{{}, {Topic: queue.Topic{Enabled: true}}, {Subscription: queue.Subscription{Topic: "t", Declared: true}},
		{Role: queue.Log}, {Role: queue.Bridging}} {
		d.Name = "a"
		settingsDigest := func(stored *queue.Definition) string {
			plan := sections.NewPlan(oneQueueHost{stored: stored}, sections.Store{}, 0)
			plan.NoteFailed(&d)
			return plan.Record()
		}
		same, other := d, d
		other.MaxSize, other.Subscription.Selector, other.Bridge.Source = 1, "a = 1", "s"
		if got := settingsDigest(&d); got != settingsDigest(&same) || got == settingsDigest(&other) {
			t.Errorf("the digest of a %s does not follow its settings", sections.TypeOf(&d))
		}
	}
}

// The race detector is what fails here.
func TestReloadBesideARetry(t *testing.T) {
	const sections = "queue {\n name: prices\n lastValueKey: k\n}\naddress {\n prefix: a\n}\n"
	f, _, base := newMixedFixture(t, sections)
	var retries sync.WaitGroup
	defer retries.Wait()
	retries.Go(func() {
		for range 50 {
			f.RetrySections("b")
		}
	})
	for range 50 {
		if r, err := f.Reload(parseFile(t, base+sections)); err != nil || len(r.Failed) != 1 {
			t.Fatalf("got %+v, %v", r, err)
		}
	}
}
