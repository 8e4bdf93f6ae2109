package server

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"qdrouter/config"
)

const keptConf = listenerL + `
address { name: filed; prefix: filed }
exchange { name: x; address: x }
binding { name: b; exchangeName: x; nextHopAddress: h }
connector { name: away; host: 127.0.0.1; port: 1; role: route-container }
queue { name: light; durable: no; maxCount: 5 }
topic { name: news; durable: no }
subscription { name: news::filed }
policy { enableVhostPolicy: no }
`

// sections returns the router's export, with its sections in a fixed order.
func (r *testServer) sections() string {
	all := strings.Split(strings.TrimSpace(r.manage("export")), "\n\n")[1:] // without the title, which has the id
	slices.Sort(all)
	return strings.Join(all, "\n")
}

// MG 4.16
func TestWhichChangesLastThroughARestart(t *testing.T) {
	t.Parallel()
	const (
		noStore = iota
		withStore
		withStateDir
	)
	for requests, lastsFrom := range map[string]int{
		"create --type address prefix=alerts distribution=multicast":                                     withStore,
		"create --type address --name n pattern=a.*.b priority=1":                                        withStore,
		"delete --type address --name filed":                                                             withStore,
		"delete --type address --name filed; create --type address --name filed prefix=filed priority=2": withStore,
		"create --type queueTemplate prefix=t durable=no maxSize=1M":                                     withStore,
		"create --type topicTemplate prefix=t durable=no; create --type subscription --name t.a::s":      withStore,
		"create --type queue --name v durable=no maxCount=7":                                             withStore,
		"create --type subscription --name news::s selector=a=1":                                         withStore,
		"update --type queue --name light maxCount=6":                                                    withStore,
		"delete --type queue --name light":                                                               withStore,
		"delete --type topic --name news":                                                                withStore,
		"delete --type subscription --name news::filed":                                                  withStore,
		"update --type broker --name broker maxQueues=9":                                                 withStore,
		"create --type broker --name second; create --type queue --name q2 broker=second":                noStore,
		"create --type broker --name second dataDir=DIR; create --type queue --name q2 broker=second":    noStore,
		"create --type address prefix=early distribution=multicast; create --type queue --name first":    noStore,
		"create --type sslProfile --name p; create --type connector --name c host=127.0.0.1 port=2 role=route-container sslProfile=p; " +
			"create --type replicationBridge --name r source=s connector=c": noStore,
		"create --type connector --name c host=127.0.0.1 port=2":                     withStateDir,
		"delete --type connector --name away":                                        withStateDir,
		"create --type autoLink address=a direction=in connection=away":              withStateDir,
		"create --type linkRoute --name r prefix=r direction=in connection=away":     withStateDir,
		"create --type binding --name n exchangeName=x nextHopAddress=i":             withStateDir,
		"delete --type exchange --name x; create --type exchange --name x address=x": withStateDir,
		"update --type log --name log/ROUTER enable=debug+":                          withStateDir,
		"create --type vhost hostname=v maxConnections=3":                            withStateDir,
	} {
		for _, level := range []int{max(lastsFrom-1, noStore), lastsFrom} {
			t.Run(requests, func(t *testing.T) {
				t.Parallel()
				conf := keptConf + map[int]string{withStore: "queue { name: stored }", withStateDir: section("router", "stateDir: "+t.TempDir())}[level]
				r := start(t, conf)
				want := r.sections()
				requests := strings.ReplaceAll(requests, "DIR", t.TempDir())
				r.mustManage(requests)
				if r.sections() == want {
					t.Fatal("the requests have changed nothing")
				}
				if level == lastsFrom {
					want = r.sections()
				}
				for restart := range 2 {
					if r = r.restart(conf); r.sections() != want {
						t.Fatalf("level %d, restart %d: got\n%s\nwant\n%s\n%s", level, restart, r.sections(), want, r.logText())
					}
				}
			})
		}
	}
}

func TestIdenticalCreateSucceedsOnceAfterARestart(t *testing.T) {
	t.Parallel()
	conf := keptConf + section("router", "stateDir: "+t.TempDir())
	creates := map[string]string{ // each with an attribute that makes it differ
		"create --type address prefix=alerts distribution=multicast": "priority=1",
		"create --type queue --name q maxCount=3":                    "maxTtl=5",
		"create --type queue --name v durable=no":                    "maxTtl=5",
		"create --type topic --name t":                               "maxTtl=5",
		"create --type subscription --name news::s":                  "selector=a=1",
		"create --type queueTemplate prefix=u":                       "maxTtl=5",
		"create --type replicationSource --name events":              "maxCount=5",
		"create --type connector --name c host=127.0.0.1 port=2":     "cost=2",
	}
	const autoLink = "create --type autoLink address=a direction=in connection=away" // nothing refuses its duplicate
	r := start(t, conf)
	r.mustManage(autoLink)
	for create := range creates {
		r.mustManage(create)
	}
	want := r.sections()
	r = r.restart(conf)
	r.mustManage(autoLink)
	for create, other := range creates {
		for i, step := range []struct {
			request  string
			succeeds bool
		}{{create + " " + other, false}, {create, true}, {create, false}} {
			if status, errs := r.qdmanage(new(strings.Builder), "", strings.Fields(step.request)...); (status == 0) != step.succeeds {
				t.Errorf("step %d, %s: status %d, %s", i, step.request, status, errs)
			}
		}
	}
	if got := r.sections(); got != want {
		t.Errorf("got\n%s\nwant\n%s", got, want)
	}
}

func TestEditedSectionReplacesAKeptChange(t *testing.T) {
	t.Parallel()
	conf := keptConf + "queue { name: stored }\n"
	edited := strings.NewReplacer("prefix: filed", "prefix: filed; priority: 3", "maxCount: 5", "maxCount: 8").Replace(conf) + "address { prefix: n; priority: 4 }"
	want := start(t, edited).sections()
	for _, reloads := range []bool{false, true} {
		r := start(t, conf)
		r.mustManage("delete --type address --name filed; update --type queue --name light maxCount=6; create --type address prefix=n")
		if reloads {
			r.mustReload(edited)
		}
		r = r.restart(edited)
		if files := must(os.ReadDir(must(r.ChangesDir(nil, false))(t)))(t); r.sections() != want || len(files) > 0 {
			t.Errorf("with a reload: %t; the changes are %v; got\n%s\nwant\n%s", reloads, files, r.sections(), want)
		}
	}
}

// MG 9.3
func TestBrokerStaysWhileItHasMessages(t *testing.T) {
	t.Parallel()
	for _, setting := range []string{"maxQueues: 500", "dataDir: " + t.TempDir()} {
		r := start(t, listenerL+section("broker", setting))
		r.mustManage("create --type queue --name q")
		r.enqueue("q", 1)
		if got := r.manage("delete --type broker --name broker"); !strings.Contains(got, "1 messages") {
			t.Errorf("%s: a request without consent gets %q", setting, got)
		}
		planned := must(r.PlanReload(func() (*config.Config, error) { return parse(t, listenerL), nil }))(t)
		done := must(r.reloadText(listenerL))(t)
		if r.Broker("broker") == nil || r.storedQueue("q").Count != 1 || fmt.Sprint(planned.Reload) != fmt.Sprint(done.Reload) {
			t.Fatalf("%s: the dry run says %+v, and the reload %+v", setting, planned, done)
		}
		r.mustManage("purge --name q; delete --type broker --name broker")
		if r = r.restart(listenerL); r.Broker("broker") != nil || len(storesIn(t, r.opts.StateDir)) > 0 {
			t.Errorf("%s: the broker or its store has returned", setting)
		}
	}
}

func TestDeletedBrokerReturnsForANewSection(t *testing.T) {
	t.Parallel()
	conf := listenerL + section("broker", "dataDir: "+t.TempDir())
	r := start(t, conf)
	r.mustManage("delete --type broker --name broker")
	if r = r.restart(conf); r.Broker("broker") != nil {
		t.Fatal("the deletion has not lasted")
	}
	r.restart(conf+"queue { name: q }").enqueue("q", 1)
}

func TestKeptDeletionSparesAStoredSuccessor(t *testing.T) {
	t.Parallel()
	conf := listenerL + "topic { name: news; durable: no }\ntopicTemplate { prefix: news }"
	r := start(t, conf)
	r.mustManage("delete --type topic --name news; create --type subscription --name news::s")
	if r.restart(conf).storedQueue("news::s").Definition.Name == "" {
		t.Error("the restart has deleted the subscription")
	}
}

func TestDeletionThatDrainsLasts(t *testing.T) {
	t.Parallel()
	conf := keptConf + "queue { name: stored }"
	r := start(t, conf)
	r.enqueue("light", 1)
	r.mustManage("delete --type queue --name light drain=yes")
	if r.restart(conf).storedQueue("light").Definition.Name != "" {
		t.Error("the queue has returned")
	}
}

func TestChangeThatFailsAtAStartStaysOnDisk(t *testing.T) {
	t.Parallel()
	conf := listenerL + "queue { name: stored }\n"
	conflicting := conf + "address { name: a; prefix: other }"
	r := start(t, conf)
	r.mustManage("create --type address --name a prefix=a")
	want := r.sections()
	r = r.restart(conflicting)
	r.awaitLog("Cannot restore the change to address prefix a")
	r.mustReload(conflicting)
	if got := r.restart(conf).sections(); got != want {
		t.Errorf("got\n%s\nwant\n%s", got, want)
	}
}

func TestChangeThatCannotBeKeptIsNotConfirmed(t *testing.T) {
	t.Parallel()
	r := start(t, keptConf+"queue { name: stored }")
	before := r.sections()
	dir := must(r.ChangesDir(nil, true))(t)
	r.mustManage("create --type address prefix=a --name a; delete --type address --name a")
	if err := os.Remove(dir); err != nil {
		t.Fatal(err)
	}
	if got := r.manage("create --type address prefix=a"); !strings.Contains(got, "is not created") || !strings.Contains(got, dir) || r.sections() != before {
		t.Errorf("create: %s", got)
	}
	if got := r.manage("delete --type address --name filed"); !strings.Contains(got, "a restart would undo it") {
		t.Errorf("delete: %s", got)
	}
	r.mustManage("purge --type queue --name stored; create --type queue --name other")
}

func TestUnreadableChangeStopsTheStart(t *testing.T) {
	t.Parallel()
	conf := listenerL + "queue { name: stored }"
	r := start(t, conf)
	r.mustManage("create --type address prefix=a")
	path := must(filepath.Glob(must(r.ChangesDir(nil, false))(t) + "/*"))(t)[0]
	r.shutDown()
	text := string(must(os.ReadFile(path))(t))
	for want, changed := range map[string]string{"newer release": strings.Replace(text, `"Version":1`, `"Version":2`, 1), "delete the file": text[:len(text)/2]} {
		if err := os.WriteFile(path, []byte(changed), 0o600); err != nil {
			t.Fatal(err)
		}
		if _, err := New(parse(t, conf), Options{StateDir: r.opts.StateDir, Logs: memoryLog(t)}); !strings.Contains(errorText(err), want) || !strings.Contains(errorText(err), path) {
			t.Errorf("got %v, want %q", err, want)
		}
	}
}

func TestChangesOutliveTheBrokerWhoseDataDirHadThem(t *testing.T) {
	t.Parallel()
	second := listenerL + section("broker", "name: b", "dataDir: "+t.TempDir())
	r := start(t, section("broker", "name: a", "dataDir: "+t.TempDir())+second)
	r.mustManage("create --type queueTemplate prefix=jobs broker=b")
	r.mustReload(second)
	r.mustManage("create --type address prefix=alerts")
	if want := r.sections(); r.restart(second).sections() != want {
		t.Errorf("the restart has lost a part of\n%s", want)
	}
}

func TestPostponedRemovalSparesALaterQueue(t *testing.T) {
	t.Parallel()
	r := start(t, listenerL+"queue { name: old }")
	r.enqueue("old", 1)
	r.mustReload(listenerL)
	r.mustManage("create --type queue --name later; purge --name old")
	r.awaitLog("has stopped waiting: broker/old deleted")
	r.enqueue("later", 1)
	if got := r.restart(listenerL).storedQueue("later").Count; got != 1 {
		t.Errorf("the later queue has %d messages, want 1", got)
	}
}

func TestKeptBrokerOpensWithItsStore(t *testing.T) {
	t.Parallel()
	const interval = "broker { sync: interval }\n"
	for _, tt := range []struct{ first, reloaded, requests, next string }{
		{"broker { }\n", interval, "update --type broker --name broker maxQueues=9", interval},
		{"", "", "create --type broker sync=interval maxQueues=9", "queue { name: filed }"},
		{"", "", "create --type broker sync=interval maxQueues=9 dataDir=" + t.TempDir(), "queue { name: filed }"},
		{"broker { }\n", "", "delete --type broker --name broker; create --type broker sync=interval maxQueues=9", "broker { }\n"},
	} {
		r := start(t, listenerL+tt.first)
		if tt.reloaded != "" {
			r.mustReload(listenerL + tt.reloaded)
		}
		r.mustManage(tt.requests + "; create --type queue --name q")
		r.enqueue("q", 1)
		r = r.restart(listenerL + tt.next)
		got := r.manage("read --type broker --name broker")
		if !strings.Contains(got, `"sync": "interval"`) || !strings.Contains(got, `"maxQueues": 9`) || len(r.Broker("broker").Queues()) != 1+strings.Count(tt.next, "filed") || r.storedQueue("q").Count != 1 {
			t.Errorf("%+v: the broker has %d queues, and is %s", tt, len(r.Broker("broker").Queues()), got)
		}
	}
}

func TestImpliedBrokerLeavesARequestedOneAlone(t *testing.T) {
	t.Parallel()
	r := start(t, listenerL)
	r.mustManage("create --type broker maxQueues=9 dataDir=" + t.TempDir() + "; create --type queue --name q")
	for _, sections := range []string{"queue { name: filed }", ""} {
		if done := must(r.reloadText(listenerL + sections))(t); len(done.Done) != 1 || len(done.Left)+len(done.Failed) > 0 {
			t.Errorf("the reload of %q: %+v", sections, done)
		}
		if r = r.restart(listenerL + sections); !strings.Contains(r.sections(), "maxQueues: 9") || r.storedQueue("q").Definition.Name == "" {
			t.Fatalf("after %q and a restart, the router has\n%s", sections, r.sections())
		}
	}
}
