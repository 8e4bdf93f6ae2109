package server

import (
	"fmt"
	"io"
	"os"
	"os/user"
	"path/filepath"
	"strings"
	"testing"

	"qdrouter/tools/cli"
	"qdrouter/tools/tool"
)

// qdmanage runs the tool at listener l with standard input in, and returns its status and standard error.
func (r *testServer) qdmanage(out io.Writer, in string, args ...string) (status int, stderr string) {
	var errs strings.Builder
	args = append([]string{"-t", "60", "-b", r.Addr("l").String()}, args...)
	return tool.Qdmanage("test").Main(args, cli.Streams{In: strings.NewReader(in), Out: out, Err: &errs}), errs.String()
}

func TestQdmanageSendAndReceive(t *testing.T) {
	t.Parallel()
	r := start(t, listenerL+"queue { name: q }\nqueue { name: small; maxSize: 100B }\n")
	for _, step := range []struct {
		args, in  string
		status    int
		out, errs string // all of stdout, and a part of stderr
	}{
		{"send q one two --count 2", "", 0, "sent 4 messages to q\n", ""},
		{"receive q", "", 0, "one\n", ""},
		{"receive q --count 3", "", 0, "one\ntwo\ntwo\n", ""},
		{"send q --stdin", "\uFEFFa\x1b\r\ncaf\xe9\r\n\xff", 0, "sent 3 messages to q\n", ""},
		{"receive q --count 2", "", 0, "a\x1b\ncaf\xe9\n", ""},
		{"receive q --json", "", 0, `{"bodyBase64": "/w=="}` + "\n", ""},
		{`send q --body=-x --properties {"n":1}`, "", 0, "sent 1 message to q\n", ""},
		{"receive q --json", "", 0, `{"properties": {"n": 1}, "body": "-x"}` + "\n", ""},
		{"send small " + strings.Repeat("x", 200), "", 1, "", "a message to small was rejected"},
		{"receive q -t 1s", "", 1, "", "Timeout"},
		{"send small " + strings.Repeat("x", 200), "", 1, "", " --why small\n"},
		{"send no;where x -t 1s", "", 1, "", "run: qdstat -b " + r.Addr("l").String() + " --why 'no;where'\n"},
		{"send nowhere x -t 1s", "", 1, "", "Timeout"},
		{"send q", "", 2, "", "No body specified"},
		{"send q x --durabel", "", 2, "", "unknown option --durabel"},
		{"send q x -r B", "", 2, "", "--router does not apply to send"},
		{"send q x --ttl 60d", "", 2, "", "--ttl must be between"},
		{"send q x --ttl 0", "", 2, "", "--ttl must be between"},
		{"send q a b c", "", 0, "sent 3 messages to q\n", ""},
		{`purge --name q --properties {"count":1} --indent -1`, "", 0, `{"purged": 1}` + "\n", ""},
		{`send q x --properties {"a":[]}`, "", 2, "", "must not be a map or a list"},
		{"receive q --durable", "", 2, "", "--durable does not apply to receive"},
		{"replay --name q --count 2", "", 2, "", "with replay, write count=2"},
		{"move --name q --count 2", "", 2, "", "with move, write count=2"},
		{"purge --name q --count 2", "", 2, "", "with purge, write count=2"},
		{"browse --name q --count 2", "", 2, "", "with browse, write count=2"},
		{"query --count 1", "", 2, "", "--count is only for send and receive"},
	} {
		var out strings.Builder
		status, errs := r.qdmanage(&out, step.in, strings.Fields(step.args)...)
		if status != step.status || out.String() != step.out || !strings.Contains(errs, step.errs) {
			t.Errorf("%s: status %d, %q, %q, want %d, %q, %q", step.args, status, out.String(), errs, step.status, step.out, step.errs)
		}
	}
}

func TestQdmanageReceiveLeavesWhatItCannotPrint(t *testing.T) {
	t.Parallel()
	r := start(t, listenerL+"broker { dataDir: "+t.TempDir()+" }\nqueue { name: q }\n")
	r.qdmanage(io.Discard, "", "send", "q", "kept", "--durable", "--ttl", "1h")
	reader, closed := io.Pipe()
	reader.Close()
	if status, _ := r.qdmanage(closed, "", "receive", "q"); status != 1 {
		t.Errorf("status %d with a closed output, want 1", status)
	}
	var out strings.Builder
	r.qdmanage(&out, "", "receive", "q", "--json")
	if got := out.String(); !strings.HasPrefix(got, `{"durable": true, "ttl": `) || !strings.HasSuffix(got, `"body": "kept"}`+"\n") {
		t.Errorf("received %s", got)
	}
}

func TestQdmanageTakesUnitsAndEncodings(t *testing.T) {
	r := start(t, listenerL+"queue { name: q }\n")
	for _, tt := range []struct{ args, in, want string }{
		{"update --type queue --name q maxSize=512MB", "", `"maxSize": 536870912`},
		{"create --type queue --stdin", "\uFEFF" + `{"name": "a", "maxSize": "1.5K"}`, `"maxSize": 1536`},
		{"create --type listener --name m host=127.0.0.1 port=0 idleTimeoutSeconds=2m", "", `"idleTimeoutSeconds": 120`},
		{"create --type queue --stdin", "{\"name\": \"caf\xe9\"}", "stdin: line 1: invalid UTF-8"},
	} {
		var out strings.Builder
		if r.qdmanage(&out, tt.in, strings.Fields(tt.args)...); !strings.Contains(out.String(), tt.want) {
			t.Errorf("%s: %s\nwant %s in it", tt.args, out.String(), tt.want)
		}
	}
}

func TestUsersFileThatTheRoutersAccountCannotRead(t *testing.T) {
	other := "nobody"
	if u, err := user.Lookup(other); err == nil && u.Uid == fmt.Sprint(os.Getuid()) {
		other = "daemon"
	}
	if _, err := user.Lookup(other); err != nil {
		t.Skip(err)
	}
	path := filepath.Join(t.TempDir(), "users")
	if err := os.WriteFile(path, nil, 0o600); err != nil {
		t.Fatal(err)
	}
	cfg := parse(t, section("router", "usersFile: "+path))
	if got := fmt.Sprint(UnreadableFiles(cfg, other)); !strings.Contains(got, "router usersFile: user "+other+" cannot read") {
		t.Errorf("for %s: %s", other, got)
	}
	if got := UnreadableFiles(cfg, fmt.Sprint(os.Getuid())); len(got) > 0 {
		t.Errorf("for the owner: %v", got)
	}
}
