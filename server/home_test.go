package server

import (
	"errors"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"qdrouter/config"
)

// restart stops a router, and starts one with the same state directory.
func (r *testServer) restart(conf string) *testServer {
	r.t.Helper()
	r.shutDown()
	return startWithOptions(r.t, conf, Options{StateDir: r.opts.StateDir})
}

func (r *testServer) mustManage(requests string) {
	r.t.Helper()
	for request := range strings.SplitSeq(requests, ";") {
		if status, errs := r.qdmanage(new(strings.Builder), "", strings.Fields(request)...); status != 0 {
			r.t.Fatalf("%s: %s", request, errs)
		}
	}
}

func storesIn(t *testing.T, stateDir string) []string {
	return must(filepath.Glob(filepath.Join(stateDir, "*"+homeSuffix, "*"+storeSuffix)))(t)
}

// CFG A32
func TestQueueIsStoredUnlessItSaysOtherwise(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct {
		name, sections, requests, reloaded string
		stores, kept                       int
	}{
		{name: "section", sections: "queue { name: q }", stores: 1, kept: 3},
		{name: "section of a bare broker", sections: "broker { }\nqueue { name: q }", stores: 1, kept: 3},
		{name: "template", sections: "queueTemplate { prefix: q }", stores: 1, kept: 3},
		{name: "request", requests: "create --type queue --name q", stores: 1, kept: 3},
		{name: "requested template", requests: "create --type queueTemplate prefix=q", stores: 1, kept: 3},
		{name: "reload", reloaded: "queue { name: q }", stores: 1, kept: 3},
		{name: "reload at a broker in memory", sections: "queue { name: m; durable: no }", reloaded: "queue { name: m; durable: no }\nqueue { name: q }", stores: 1, kept: 3},
		{name: "request beside a removed section", sections: "queue { name: old }", requests: "create --type queue --name q", reloaded: "\n", stores: 1, kept: 3},
		{name: "in memory", sections: "queue { name: q; durable: no }"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			t.Parallel()
			conf := listenerL + tt.sections
			r := start(t, conf)
			if tt.requests != "" {
				r.mustManage(tt.requests)
			}
			if tt.reloaded != "" {
				conf = listenerL + tt.reloaded
				r.mustReload(conf)
			}
			r.enqueue("q", 3)
			r = r.restart(conf)
			if stores, kept := storesIn(t, r.opts.StateDir), r.storedQueue("q").Count; len(stores) != tt.stores || kept != int64(tt.kept) {
				t.Errorf("%d messages in the stores %v, want %d in %d", kept, stores, tt.kept, tt.stores)
			}
		})
	}
}

func TestFirstDurableQueueLeavesThoseInMemoryRunning(t *testing.T) {
	t.Parallel()
	r := start(t, listenerL+"queue { name: m; durable: no }")
	ctx := t.Context()
	r.enqueue("m", 2)
	receiver := must(r.session(ctx, t).NewReceiver(ctx, "m", nil))(t)
	first := must(receiver.Receive(ctx, nil))(t)
	r.mustManage("create --type queue --name q")
	r.awaitLog("its queues are kept in a new store, " + storesIn(t, r.opts.StateDir)[0])
	r.mustManage("update --type broker --name broker maxQueues=9 dataDir=" + r.DefaultStore("broker"))
	r.enqueue("q", 1)
	r.enqueue("m", 1)
	for m, n := first, 1; ; n++ {
		if err := receiver.AcceptMessage(ctx, m); err != nil {
			t.Fatal(err)
		}
		if n == 3 {
			break
		}
		m = must(receiver.Receive(ctx, nil))(t)
	}
	if err := r.CheckInvariants(); err != nil || !r.storedQueue("q").Definition.Durable {
		t.Errorf("%v; the new queue is %+v", err, r.storedQueue("q").Definition)
	}
}

func TestDurableQueueIsRefusedWithoutAPlaceThatLasts(t *testing.T) {
	t.Parallel()
	file := filepath.Join(t.TempDir(), "file")
	if err := os.WriteFile(file, nil, 0o600); err != nil {
		t.Fatal(err)
	}
	for cause, o := range map[string]Options{
		"has no state directory": {},
		"Not a directory":        {StateDir: filepath.Join(file, "state")},
		"has no volume":          {StateDir: t.TempDir(), CheckLasting: func(string) error { return errors.New("it has no volume") }},
	} {
		wantRefusal := func(what, got string) {
			if !strings.Contains(got, cause) || !strings.Contains(got, "dataDir") || !strings.Contains(got, "durable: no") {
				t.Errorf("%s: got %q, want %q and both remedies", what, got, cause)
			}
		}
		durable := listenerL + "queue { name: q }"
		_, err := New(parse(t, durable), Options{StateDir: o.StateDir, CheckLasting: o.CheckLasting, Logs: memoryLog(t)})
		wantRefusal("start", errorText(err))
		r := startWithOptions(t, listenerL, o)
		wantRefusal("request", r.manage("create --type queue --name q"))
		wantRefusal("reload", errorText(r.Reload(parse(t, durable))))
		_, err = r.PlanReload(func() (*config.Config, error) { return parse(t, durable), nil })
		wantRefusal("dry run", errorText(err))
		if r.Broker("broker") != nil {
			t.Errorf("%s: the refusals have left a broker", cause)
		}
		r.mustManage("create --type queue --name q durable=no")
	}
}

func errorText(err error) string {
	if err == nil {
		return ""
	}
	return err.Error()
}

func TestDevelopmentRouterWritesNothing(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	r := startWithOptions(t, listenerL+"queue { name: q }", Options{StateDir: dir, Development: true})
	r.mustManage("create --type queue --name other; create --type address prefix=a")
	if files := must(os.ReadDir(dir))(t); len(files) > 0 || r.storedQueue("q").Definition.Durable {
		t.Errorf("the state directory has %v", files)
	}
}

func TestDefaultStoreBelongsToAnIDOrAFile(t *testing.T) {
	t.Parallel()
	o := Options{StateDir: t.TempDir()}
	load := func(name, text string) *config.Config {
		path := filepath.Join(t.TempDir(), name)
		if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
		return must(config.Load(path))(t)
	}
	const withID = "router { id: A }\n"
	if x, y := findHome(load("x.conf", withID), o), findHome(load("y.conf", withID), o); x.dir != y.dir {
		t.Errorf("a moved file changes the home of A from %s to %s", x.dir, y.dir)
	}
	if x, y := findHome(load("x.conf", listenerL), o), findHome(load("x.conf", listenerL), o); x.dir == y.dir {
		t.Errorf("two files without an id share %s", x.dir)
	}

	first := startWithOptions(t, withID+listenerL+"queue { name: q }", o)
	if _, err := New(parse(t, withID+listenerL), Options{StateDir: o.StateDir, Logs: memoryLog(t)}); !strings.Contains(errorText(err), "is in use by") {
		t.Errorf("a second process of A: %v", err)
	}
	other := startWithOptions(t, "router { id: B }\n"+listenerL+"queue { name: q }", o)
	other.awaitLog("other stores too: " + first.DefaultStore("broker"))
}

func TestFirstDurableQueueWaitsForANewDataDir(t *testing.T) {
	t.Parallel()
	r := start(t, listenerL+"queue { name: m; durable: no }")
	if err := r.Reload(parse(t, listenerL+section("broker", "dataDir: "+t.TempDir())+"queue { name: q }")); !strings.Contains(errorText(err), "restart") {
		t.Errorf("got %v, want a refusal", err)
	}
}

// CFG A32: a start leaves no queue behind, not even an empty one.
func TestNewPlaceIsRefusedUntilTheQueuesHaveMoved(t *testing.T) {
	t.Parallel()
	folders := regexp.MustCompile(`(/\S+\.(?:router|store)),.*to (/[^\s,]+?)(?:\. |,)`)
	for _, added := range []string{"router { id: A }", section("router", "stateDir: "+t.TempDir()), section("broker", "dataDir: "+t.TempDir()+"/data")} {
		r := start(t, listenerL)
		r.mustManage("create --type queue --name q")
		r.shutDown()
		_, err := New(parse(t, listenerL+added), Options{StateDir: r.opts.StateDir, Logs: memoryLog(t)})
		named := folders.FindStringSubmatch(errorText(err))
		if named == nil {
			t.Fatalf("%s: got %v, want a refusal that names two folders", added, err)
		}
		if err := os.Rename(named[1], named[2]); err != nil {
			t.Fatal(err)
		}
		if r.restart(listenerL+added).storedQueue("q").Definition.Name != "q" {
			t.Errorf("%s: the queue is missing after the move", added)
		}
	}
}

func TestGeneratedIDIsKeptUnlessAnotherProcessHoldsIt(t *testing.T) {
	t.Parallel()
	idOf := func(r *testServer) string { return r.cfg.Router().Str("id") }
	first := start(t, listenerL)
	second := startWithOptions(t, listenerL, Options{StateDir: first.opts.StateDir})
	again := first.restart(listenerL)
	if idOf(again) != idOf(first) || idOf(second) == idOf(first) {
		t.Errorf("the id is %s, after a restart %s, and in a second process %s", idOf(first), idOf(again), idOf(second))
	}
	again.shutDown()
	if got := second.manage("create --type queue --name q"); !strings.Contains(got, "is in use by") {
		t.Errorf("the second process is not refused the store: %s", got)
	}
}

func TestDataDirReturnsAfterAStartWithoutIt(t *testing.T) {
	t.Parallel()
	const queue = listenerL + "queue { name: q }\n"
	conf := queue + section("broker", "dataDir: "+t.TempDir())
	r := start(t, conf)
	r.enqueue("q", 2)
	if err := r.Reload(parse(t, queue+"broker { }")); !strings.Contains(errorText(err), "a restart would leave behind") {
		t.Errorf("a reload without the dataDir: %v", err)
	}
	if r = r.restart(queue).restart(conf); r.storedQueue("q").Count != 2 {
		t.Fatal("the messages of the dataDir are missing")
	}
	r = r.restart(queue)
	r.enqueue("q", 1)
	r.shutDown()
	_, err := New(parse(t, conf), Options{StateDir: r.opts.StateDir, Logs: memoryLog(t)})
	if got := errorText(err); !strings.Contains(got, "also has messages") || strings.Contains(got, "move") {
		t.Errorf("got %q, want a refusal that advises no move", got)
	}
}
