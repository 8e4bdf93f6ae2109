package server

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
)

// QUEUE 2.14a
func TestDataDirOfAnotherRouter(t *testing.T) {
	t.Parallel()
	queue := func(name string) string { return section("queue", "name: "+name) }
	for _, c := range []struct {
		name          string
		before, after string // the ids of the two routers; "" = not configured
		had, has      string // their sections
		created       string // a queue that a request has created
		restarts      bool   // the first router runs once more, without its sections
		noOwner       bool   // as after a restore, or with release 0.5.0
		refused       string // the queue that the refusal names
	}{
		{name: "a copy with its own queues", before: "shop1", after: "shop2", had: queue("lisbon"), has: queue("porto"), refused: "lisbon"},
		{name: "a copy without an id", before: "shop1", had: queue("lisbon"), refused: "lisbon"},
		{name: "a queue named after the owner", before: "shop1", after: "shop2", created: "shop1.sales", refused: "shop1.sales"},
		{name: "a renamed router with the same sections", before: "shop1", after: "shop2", had: queue("shop1.sales"), has: queue("shop1.sales"), created: "work"},
		{name: "a queue that only starts like the owner's id", before: "prod", after: "prod2", created: "products"},
		{name: "a queue that had left the owner's file", before: "pod1", after: "pod2", had: queue("old"), restarts: true},
		{name: "the same router without a section", before: "shop1", after: "shop1", had: queue("shop1.sales")},
		{name: "an id that changes at each start", had: queue("lisbon")},
		{name: "a store that names no owner", before: "shop1", after: "shop2", had: queue("shop1.sales"), noOwner: true},
	} {
		t.Run(c.name, func(t *testing.T) {
			t.Parallel()
			dir := t.TempDir()
			ownerFile := filepath.Join(dir, "owner")
			conf := func(id, sections string) string {
				router := section("router", "mode: standalone")
				if id != "" {
					router = section("router", "mode: standalone", "id: "+id)
				}
				return router + listenerL + section("broker", "dataDir: "+dir) + sections
			}
			r := start(t, conf(c.before, c.had))
			if c.created != "" {
				r.manage("create --type queue --name " + c.created)
			}
			stored := r.Broker("broker").Queues()
			for _, q := range stored {
				r.enqueue(q.Definition.Name, 2)
			}
			r.shutDown()
			if c.restarts {
				start(t, conf(c.before, "")).shutDown()
			}

			if c.refused != "" {
				for range 2 { // a refusal changes nothing
					s, err := New(parse(t, conf(c.after, c.has)), Options{Logs: memoryLog(t)})
					if err == nil {
						s.Close()
						t.Fatal("the router has started")
					}
					for _, want := range []string{"belongs to router shop1", "(" + c.refused + ")", "delete the file " + ownerFile} {
						if !strings.Contains(err.Error(), want) {
							t.Errorf("the error %q lacks %q", err, want)
						}
					}
				}
			}
			if c.refused != "" || c.noOwner {
				if err := os.Remove(ownerFile); err != nil {
					t.Fatal(err)
				}
			}
			r = start(t, conf(c.after, c.has))
			for _, q := range stored {
				if got := r.storedQueue(q.Definition.Name).Count; got != 2 {
					t.Errorf("%s has %d messages, want 2", q.Definition.Name, got)
				}
			}
			if owner, _ := os.ReadFile(ownerFile); strings.TrimSpace(string(owner)) != c.after {
				t.Errorf("the owner is %q, want %q", owner, c.after)
			}
		})
	}
}

// Under a new id, a follower has the shared text only in its store. That text decides which queues are its own.
func TestFollowerWithTheDataDirOfAnotherRouter(t *testing.T) {
	t.Parallel()
	for name, refused := range map[string]bool{"${router}.sales": true, "outbox": false} {
		dir, file := t.TempDir(), filepath.Join(t.TempDir(), "network.conf")
		if err := os.WriteFile(file, []byte("version { serial: 1 }\nqueue { name: "+name+"; routers: shop* }\n"), 0o600); err != nil {
			t.Fatal(err)
		}
		open := func(id, shared string) error {
			s, err := New(parse(t, section("router", "mode: edge", "id: "+id)+section("broker", "dataDir: "+dir)+section("sharedConfiguration", shared)), Options{Logs: memoryLog(t)})
			if err == nil {
				s.Close()
			}
			return err
		}
		if err := open("shop1", "file: "+file); err != nil {
			t.Fatal(err)
		}
		if err := open("shop2", "from: Hub"); (err != nil) != refused || (refused && !strings.Contains(err.Error(), "(shop1.sales)")) {
			t.Errorf("queue %s: got the error %v, want a refusal: %v", name, err, refused)
		}
	}
}
