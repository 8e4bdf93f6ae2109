package tool

import (
	"strings"
	"testing"

	"qdrouter/tools/cli"
)

// The status starts like qpid-cluster's output, which scripts parse.
func TestQdclusterStatusOutput(t *testing.T) {
	var out strings.Builder
	tool := clusterTool{streams: cli.Streams{Out: &out}, members: []clusterMember{
		{id: "n1", cluster: "c1", status: "ACTIVE", url: "amqp:tcp:10.0.0.1:5672"},
		{id: "n2", cluster: "c1", status: "CATCH-UP", url: "amqp:tcp:10.0.0.2:5672", behind: 7},
		{id: "n3", cluster: "c1", status: "SILENT"},
	}}
	tool.printStatus()
	const want = `  Cluster Name: c1
Cluster Status: ACTIVE
  Cluster Size: 3
       Members: ID=n1 URL=amqp:tcp:10.0.0.1:5672 STATUS=ACTIVE
              : ID=n2 URL=amqp:tcp:10.0.0.2:5672 STATUS=CATCH-UP BEHIND=7
              : ID=n3 URL=unknown STATUS=SILENT
`
	if out.String() != want {
		t.Errorf("it shows\n%s\nwant\n%s", out.String(), want)
	}
}

// Nothing is stopped without confirmation.
func TestQdclusterAsksForConfirmation(t *testing.T) {
	for answer, want := range map[string]bool{"y\n": true, "yes\n": true, "\n": false, "": false, "n\n": false, "maybe\n": false} {
		var out strings.Builder
		tool := clusterTool{streams: cli.Streams{In: strings.NewReader(answer), Out: &out}}
		if got := tool.confirm("Sure"); got != want || !strings.HasPrefix(out.String(), "Warning: Sure. Are you sure? [N]: ") {
			t.Errorf("%q after %q means %v", answer, out.String(), got)
		}
	}
}

// The tool cannot know whether a router outside the cluster has data, so its question claims none.
func TestQdclusterAddAsksAboutAdmission(t *testing.T) {
	var out strings.Builder
	tool := clusterTool{streams: cli.Streams{In: strings.NewReader("n\n"), Out: &out}, members: []clusterMember{{id: "A", cluster: "c"}}}
	const want = "The router D will join the cluster and receive its queues. If it has other data, that data moves to a backup directory"
	if err := tool.addMember(t.Context(), "D=10.0.0.4:5770"); err != errCanceled || !strings.Contains(out.String(), want) {
		t.Errorf("error %v after %q, want a canceled operation after %q", err, out.String(), want)
	}
}

// In qdstat and qdmanage, -d selects an edge router.
func TestQdclusterBackupExplainsOptionD(t *testing.T) {
	flags := Qdcluster("", Stores{}).Groups[0].Flags
	if err := flags.Parse([]string{"-d", "shop1", "--backup", "file"}); err != nil {
		t.Fatal(err)
	}
	if err := checkBackupFlags(flags, nil); err == nil || !strings.Contains(err.Error(), "does not select an edge router") {
		t.Errorf("got %v, want an explanation of -d", err)
	}
}

func TestQdclusterShowsVersionsDuringAnUpgrade(t *testing.T) {
	var out strings.Builder
	tool := clusterTool{streams: cli.Streams{Out: &out}, members: []clusterMember{
		{id: "n1", status: "ACTIVE", version: 2}, {id: "n2", status: "READY", version: 1}, {id: "n3", status: "SILENT"},
	}}
	tool.printStatus()
	for _, want := range []string{"Protocol: 1, until all members are upgraded to 2\n", "ACTIVE PROTOCOL=2\n", "READY PROTOCOL=1\n", "SILENT\n"} {
		if !strings.Contains(out.String(), want) {
			t.Errorf("%q is missing in\n%s", want, out.String())
		}
	}
}
