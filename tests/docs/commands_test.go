package docs

import (
	"fmt"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"qdrouter/internal/testkit/testsize"
	"qdrouter/tests/freeport"
	"qdrouter/tests/internal/rig"
)

// indentedCommands returns the commands in a page's indented blocks, without their comments. It skips configuration sections and
// program output.
func indentedCommands(text string) (commands []string) {
	text = regexp.MustCompile("(?ms)^```.*?^```$").ReplaceAllString(text, "")
	for _, m := range regexp.MustCompile(`(?m)^    ([a-z.][\w./-]* [^{#\n]+)(#.*)?$`).FindAllStringSubmatch(text, -1) {
		commands = append(commands, strings.TrimSpace(m[1]))
	}
	return commands
}

// byHand maps each example that has manual steps to the queue that its brokers need, if any.
var byHand = map[string]string{
	"edge": "", "path-redundancy": "", "link-route": "/queue/b2.event-queue", "move-queue": "/amq/queue/orders",
	"sharded-queue": "/queue/my_queue", "temporal-decoupling": "/queue/my_queue",
}

// Every block of commands in the user documentation is run by a test.
func TestEveryCommandHasATest(t *testing.T) {
	// The pages whose sh blocks are run.
	followed := append(guides(t), followedElsewhere...)
	// The indented commands that are run.
	run := map[string]string{
		"docs/start/install.md":                     "^((apt|dnf|make) install|systemctl (enable|reload)) ", // tests/packages
		"docs/deploy/kubernetes.md":                 "^helm install ",                                       // tests/packages
		"docs/reference/details/client-programs.md": "^keytool ",                                            // TestJavaProgramOfClientExamples of tests/interop
		"docs/operate/clusters.md":                  ".",                                                    // TestClusterCommands
		"docs/operate/recovery.md":                  ".",                                                    // TestClusterCommands
		"docs/operate/second-site.md":               ".",                                                    // TestReplicationCommands
		"docs/reference/details/performance.md":     "^perf ",                                               // TestProfileCommand of tests/packages
	}
	for name := range byHand {
		run["examples/"+name+"/README.md"] = "."
	}
	for _, name := range userPages(t) {
		text := rig.ReadFile(t, name)
		if len(rig.FencedBlocks(text, "sh")) > 0 && !slices.Contains(followed, name) {
			t.Errorf("no test follows %s", name)
		}
		for _, command := range indentedCommands(text) {
			if run[name] == "" || !regexp.MustCompile(run[name]).MatchString(command) {
				t.Errorf("%s: no test runs %q", name, command)
			}
		}
	}
}

// The manual steps of each example deliver its messages. Embedded brokers stand in for RabbitMQ, which the demo tests use.
func TestExamplesByHand(t *testing.T) {
	testsize.Long(t)
	rig.NeedProton(t)
	t.Parallel()
	for name, queue := range byHand {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			page, me, ports := rig.ReadFile(t, "examples/"+name+"/README.md"), newReader(t), map[string]string{}
			for _, port := range []string{"6000", "6001", "6002"} {
				ports[port] = fmt.Sprint(freeport.Get(t))
				me.instead[":"+port] = ":" + ports[port]
			}
			for _, port := range []string{"5772", "5773"} {
				if queue != "" {
					ports[port] = fmt.Sprint(rig.StartBroker(t, queue).Port())
				}
			}
			dir := rig.CopyExample(t, name, ports)
			me.instead[" examples/"+name], me.instead["bin/qd"] = " "+dir, "qd"
			listens := regexp.MustCompile(fmt.Sprintf(`Listening on \S+:(%s|%s|%s)\b`, ports["6000"], ports["6001"], ports["6002"])).MatchString
			routers, out := map[string]*rig.Router{}, ""
			for i, part := range strings.Split(page, "Kill Router.B") {
				if i > 0 {
					routers["router-b"].Kill()
				}
				for _, command := range indentedCommands(part) {
					switch args := strings.Fields(me.substitute(command)); {
					case args[0] == "qdrouterd":
						cmd := exec.Command(rig.Program(args[0]), args[1:]...)
						cmd.Dir = dir
						r := rig.Run(t, cmd)
						rig.Eventually(t, patience, func() bool { return slices.ContainsFunc(r.Log(), listens) }, func() string { return command + " does not listen" })
						routers[filepath.Base(filepath.Dir(args[2]))] = r
					case strings.HasSuffix(args[0], "receiver.py"): // runs in a separate terminal
						me.exec(command + " >>" + dir + "/received &")
					case name == "link-route" && strings.HasSuffix(command, " -a"): // a person would wait for the route before using it
						me.waitOutput(command, `(?s)(link-(in|out) +b2 +linkBalanced +- +0 +1 .*){2}`)
					default:
						out += me.exec(command)
					}
				}
				me.waitJobs()
			}
			out += me.exec("cat " + dir + "/received")
			if got, want := strings.Count(out, "\nmessage 10\n"), strings.Count(page, "/receiver.py amqp"); got != want || want == 0 {
				t.Errorf("%d receivers got the last message, want %d:\n%s", got, want, out)
			}
		})
	}
}

// startRouters starts the routers in the directories router-LETTER of a copied example.
func startRouters(t *testing.T, dir string, letters ...string) (routers []*rig.Router) {
	for _, letter := range letters {
		cmd := exec.Command(rig.Program("qdrouterd"), "-c", "router-"+letter+"/qdrouterd.conf")
		cmd.Dir = dir
		routers = append(routers, rig.Run(t, cmd))
	}
	return routers
}

// The commands of the cluster operations and recovery guides work on the cluster of the example.
func TestClusterCommands(t *testing.T) {
	testsize.Long(t)
	t.Parallel()
	dir := rig.CopyExample(t, "cluster", nil)
	routers, me := startRouters(t, dir, "a", "b", "c"), newReader(t)
	page := rig.ReadFile(t, "docs/operate/clusters.md") + rig.ReadFile(t, "docs/operate/recovery.md")
	me.instead["10.0.0.1"], me.instead["queues.backup"] = routers[0].Addr(t), filepath.Join(t.TempDir(), "queues.backup")
	me.waitOutput("qdcluster 10.0.0.1", `(?s)Status: ACTIVE(.*STATUS=(ACTIVE|READY)){3}`)
	me.waitOutput("qdcluster 10.0.0.1 -C", `ID=Router.C:`) // the routers know each other
	me.instead["qdstat"] = "qdstat -b " + routers[0].Addr(t)
	var offline []string
	for _, command := range indentedCommands(page) {
		command, _, _ = strings.Cut(command, "#")
		switch {
		case strings.Contains(command, " store "):
			offline = append(offline, command)
		case strings.Contains(command, "--doctor"): // it may report connectors that started before their peers
			me.waitOutput(command, `ok +cluster members have the same`)
		case strings.Contains(command, "=10.0.0.4:5770"): // the members connect to that address, where no router runs
			me.instead["10.0.0.4:5770"] = fmt.Sprint("127.0.0.1:", freeport.Get(t))
			me.waitOutput(command+" <<< y", `Router.D must be running at 127.0.0.1`)
		case strings.Contains(command, "--add"):
			me.exec("qdcluster 10.0.0.1 -f -s Router.C")
			fallthrough
		default:
			me.exec(command + " <<< y")
		}
	}
	me.waitOutput("qdcluster 10.0.0.1", `Router.A .*READY.*\n.*Router.B .*ACTIVE`)
	me.instead["qdmanage"] = "qdmanage -b " + routers[0].Addr(t)
	me.execQuoted(page, "qdmanage query --type brokerMember")
	me.waitOutput("qdcluster 10.0.0.1", `Router.C .*READY`)
	rows, err := rig.Query(t.Context(), routers[2].URL(t), "$management", "broker", "dataDir")
	if err != nil {
		t.Fatal(err)
	}
	me.instead["/var/lib/qdrouterd"] = filepath.Join(dir, fmt.Sprint(rows[0]["dataDir"]))
	routers[2].Kill()
	me.execQuoted(page, "qdcluster 10.0.0.1 --remove Router.C")
	me.waitOutput("qdcluster 10.0.0.1", `Size: 2`)
	me.execQuoted(page, "qdcluster 10.0.0.1 -k")
	me.waitOutput("qdcluster 10.0.0.1", `STOPPED`)
	for _, command := range offline {
		me.waitOutput(command+" <<< y", `Store Status: dirty|The store is clean, with`)
	}
}

// The commands of docs/operate/second-site.md work at the second site of the example.
func TestReplicationCommands(t *testing.T) {
	testsize.Long(t)
	t.Parallel()
	second, me, page := startRouters(t, rig.CopyExample(t, "two-sites", nil), "a", "b")[1].Addr(t), newReader(t), rig.ReadFile(t, "docs/operate/second-site.md")
	me.instead["10.0.1.1"], me.instead["qdstat"] = second, "qdstat -b "+second
	me.waitOutput("qdstat --doctor && qdreplicate 10.0.1.1", `queue-a +site-b +copy`)
	const resume = "qdreplicate 10.0.1.1 --resume from-a" // TestBridgeReportsGap runs it at a gap
	if !strings.Contains(page, "`"+resume+"`") {
		t.Errorf("the page does not have %q", resume)
	}
	me.waitOutput(resume, `nothing to resume`)
	for _, command := range indentedCommands(page) {
		me.exec(command)
	}
	me.waitOutput("qdreplicate 10.0.1.1", `queue-a +site-b +live`)
}
