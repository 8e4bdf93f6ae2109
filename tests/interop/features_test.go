//go:build interop

package interop

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"qdrouter/tests/internal/rig"
)

// A client is a program that accepts the commands of Client.java.
type client struct {
	name     string
	start    func(testing.TB) *rig.Process
	prefixes bool // it adds the address prefixes that the connection advertises
}

var clients = []client{
	{name: "Qpid JMS", start: rig.StartJMS, prefixes: true},
	{name: "Proton Python", start: rig.StartProton},
}

// A featureRun is one client at one router, testing one feature.
type featureRun struct {
	*testing.T
	site    *site
	client  client
	process *rig.Process
	url     string
	name    string // makes the names of its queues and topics unique
	want    string // text of the error that a command must fail with; cleared once one has
}

// do sends a command to the client and checks the reply.
func (v *featureRun) do(want any, command string, args ...any) {
	v.Helper()
	got, err := v.process.Do(command, append([]any{v.url}, args...)...)
	switch {
	case err != nil && v.want != "" && strings.Contains(err.Error(), v.want):
		v.want = ""
	case err != nil:
		v.Fatal(err)
	case got != fmt.Sprint(want):
		v.Errorf("%s %v: %s, want %v", command, args, got, want)
	}
}

// queue returns the client's address for the queue orders.NAME.
func (v *featureRun) queue() string { return v.address(queuePrefix, "orders."+v.name) }

// topic returns the client's address for the topic news.NAME.
func (v *featureRun) topic() string { return v.address(topicPrefix, "news."+v.name) }

func (v *featureRun) address(prefix, name string) string {
	if v.client.prefixes {
		return name
	}
	return prefix + name
}

// depth checks the number of messages in the queue whose name has the given ending.
func (v *featureRun) depth(want int, ending string) {
	v.Helper()
	v.site.waitDepth(v.T, "orders."+v.name+ending, fmt.Sprint(want), func(got int) bool { return got == want })
}

// A feature is a row of the table in docs/reference/details/tested-clients.md.
type feature struct {
	name string
	try  func(v *featureRun)
	// Exceptions, by client name.
	but map[string]exception
}

// An exception is a cell of the table with a footnote.
type exception struct {
	mark string // the cell's text, with the footnote's number
	err  string // text of the expected error, if any
}

var features = []feature{
	{name: "send and receive", try: func(v *featureRun) {
		v.do(200, "send", v.queue(), 200, "auto")
		v.depth(200, "")
		v.do(200, "receive", v.queue(), 200, "auto")
		v.depth(0, "")
	}},
	{name: "send in a transaction", try: func(v *featureRun) {
		transactions(func(n int) {
			v.do(n, "send", v.queue(), n, "rollback")
			v.depth(0, "")
			v.do(n, "send", v.queue(), n, "commit")
			v.depth(n, "")
			v.do(n, "receive", v.queue(), n, "auto")
		})
	}},
	{name: "receive in a transaction", try: func(v *featureRun) {
		transactions(func(n int) {
			v.do(n, "send", v.queue(), n, "auto")
			v.do(n, "receive", v.queue(), n, "rollback")
			v.depth(n, "")
			v.do(n, "receive", v.queue(), n, "commit")
			v.depth(0, "")
		})
	}},
	{name: "receive and send in one transaction", try: func(v *featureRun) {
		transactions(func(n int) {
			v.do(n, "send", v.queue(), n, "auto")
			v.do(n, "move", v.queue(), v.queue()+"-2", n, "rollback")
			v.depth(n, "")
			v.depth(0, "-2")
			v.do(n, "move", v.queue(), v.queue()+"-2", n, "commit")
			v.depth(0, "")
			v.depth(n, "-2")
			v.do(n, "receive", v.queue()+"-2", n, "auto")
		})
	}},
	{name: "a message of 30 MB", try: func(v *featureRun) { v.do(30_000_000, "large", v.queue(), 30_000_000) }},
	{name: "selector", try: func(v *featureRun) {
		v.do("1 3 5 7 9", "select", v.queue())
		v.depth(5, "")
	}},
	{name: "browse", try: func(v *featureRun) {
		v.do(20, "send", v.queue(), 20, "auto")
		v.do(20, "browse", v.queue())
		v.depth(20, "")
	}},
	{name: "request and response", try: func(v *featureRun) { v.do("ONE TWO THREE", "request", v.queue()) }},
	{name: "topic with two subscribers", try: func(v *featureRun) { v.do("3 3", "topic", v.topic()) }},
	{name: "durable subscription", try: func(v *featureRun) { v.do(3, "durable", v.topic()) }},
	{name: "end of a durable subscription", try: func(v *featureRun) {
		v.do(3, "durable", v.topic())
		v.do("unsubscribed", "unsubscribe", v.topic())
	}, but: map[string]exception{"Qpid JMS": {mark: "✓ ¹"}}},
	{name: "shared subscription", try: func(v *featureRun) { v.do(20, "shared", v.topic()) },
		but: map[string]exception{"Qpid JMS": {mark: "✗ ²", err: "does not support shared subscriptions"}, "Proton Python": {mark: "–"}}},
	{name: "sends without waiting, message listener", try: func(v *featureRun) { v.do(200, "listen", v.queue(), 200) },
		but: map[string]exception{"Proton Python": {mark: "–"}}},
	{name: "`JMSContext`", try: func(v *featureRun) {
		v.do(20, "context", v.queue(), 20)
		v.do(20, "context", "kept", 20)
	}, but: map[string]exception{"Proton Python": {mark: "–"}}},
}

// transactions calls try for a transaction of one message and for one of many.
func transactions(try func(n int)) {
	for _, n := range []int{1, 200} {
		try(n)
	}
}

// Every client uses its features with every broker, through one router and through two (RT 3; the table of docs/reference/details/tested-clients.md).
func TestFeatures(t *testing.T) {
	for _, kind := range []string{"activemq", "artemis"} {
		t.Run(kind, func(t *testing.T) {
			t.Parallel()
			s := newSite(t, kind)
			for _, c := range clients {
				t.Run(c.name, func(t *testing.T) {
					process := c.start(t)
					for i, f := range features {
						for hops, r := range []*rig.Router{s.a, s.b} {
							t.Run(fmt.Sprint(f.name, "/", hops+1), func(t *testing.T) {
								f.run(&featureRun{T: t, site: s, client: c, process: process, url: r.URL(t),
									name: fmt.Sprintf("%s.%d.%d", strings.Fields(c.name)[0], i, hops+1)}, f.but[c.name])
							})
						}
					}
				})
			}
			t.Run("broker killed", s.brokerKilled)
			t.Run("router killed", s.routerKilled)
		})
	}
}

// run tests the feature, or checks that it fails as the table says.
func (f feature) run(v *featureRun, but exception) {
	switch {
	case but.mark == "–":
		v.Skip("the client does not have this feature")
	case but.err != "":
		v.want = but.err
	}
	f.try(v)
	if v.want != "" {
		v.Errorf("no error with %q", v.want)
	}
}

// docs/reference/details/tested-clients.md has the table of these features, and the versions in pom.xml.
func TestPage(t *testing.T) {
	text, err := os.ReadFile(filepath.Join(rig.Root(), "docs/reference/details/tested-clients.md"))
	if err != nil {
		t.Fatal(err)
	}
	page := string(text)
	var table strings.Builder
	row := func(cells ...string) { fmt.Fprintf(&table, "| %s |\n", strings.Join(cells, " | ")) }
	heads, rule := []string{""}, []string{"---"}
	for _, c := range clients {
		heads, rule = append(heads, c.name), append(rule, "---")
	}
	row(heads...)
	row(rule...)
	for _, f := range features {
		cells := []string{f.name}
		for _, c := range clients {
			mark := "✓"
			if but, ok := f.but[c.name]; ok {
				mark = but.mark
			}
			cells = append(cells, mark)
		}
		row(cells...)
	}
	if !strings.Contains(page, "\n\n"+table.String()+"\n") {
		t.Errorf("docs/reference/details/tested-clients.md has not this table:\n%s", &table)
	}
	pom, err := os.ReadFile("pom.xml")
	if err != nil {
		t.Fatal(err)
	}
	for property, name := range map[string]string{"qpid-jms": "Qpid JMS", "activemq": "ActiveMQ", "artemis": "Artemis"} {
		version := regexp.MustCompile("<" + property + `\.version>(.*)</`).FindSubmatch(pom)
		if version == nil {
			t.Fatalf("pom.xml has no version of %s", name)
		}
		if want := fmt.Sprintf("%s %s", name, version[1]); !strings.Contains(page, want) {
			t.Errorf("docs/reference/details/tested-clients.md does not say %q", want)
		}
	}
}

// The first program of docs/develop/clients.md works as described, with the queue that it needs.
func TestHelloOfThePage(t *testing.T) {
	expectProgramOfPage(t, "develop/clients.md", section("queue", "name: orders"), "hello\n")
}

// expectProgramOfPage runs the first Java program of a page against a router with the given sections, and checks its output.
func expectProgramOfPage(t *testing.T, page, sections, want string) {
	t.Helper()
	programs := rig.FencedBlocks(rig.ReadFile(t, "docs/"+page), "java")
	if len(programs) == 0 {
		t.Fatalf("docs/%s has no Java program", page)
	}
	r := rig.Start(t, rig.Config{Extra: sections})
	path := filepath.Join(t.TempDir(), "Main.java")
	if err := os.WriteFile(path, []byte(strings.ReplaceAll(programs[0], "amqp://127.0.0.1:5672", r.URL(t))), 0o644); err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
	defer cancel()
	cmd := exec.CommandContext(ctx, "java", "-cp", filepath.Join("target", "lib", "*"), path)
	var stderr strings.Builder
	cmd.Stderr = &stderr
	if out, err := cmd.Output(); err != nil || string(out) != want {
		t.Errorf("the program of docs/%s prints %q, want %q; %v\n%s", page, out, want, err, &stderr)
	}
}
