package main

import (
	"strings"
	"testing"

	"qdrouter/server/servertest"
	"qdrouter/tools/cli"
)

// A manager runs qdmanage with a standard input. Each single space in args separates two arguments.
type manager func(args, in string) (status int, out, errs string)

// startRouter returns the manager of a router whose queue q has five messages.
func startRouter(t *testing.T) manager {
	url, stop, err := servertest.Start(servertest.Options{})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(stop)
	m := func(args, in string) (int, string, string) {
		var out, errs strings.Builder
		line := append([]string{"-b", url, "-t", "60"}, strings.Split(args, " ")...)
		return command().Main(line, cli.Streams{In: strings.NewReader(in), Out: &out, Err: &errs}), out.String(), errs.String()
	}
	for _, args := range []string{"create --type queue --name q", "send q 1 2 3 4 5"} {
		if status, out, errs := m(args, ""); status != 0 {
			t.Fatalf("%s: status %d, %s%s", args, status, out, errs)
		}
	}
	return m
}

// MG 12.6.
func TestChangeWithAnUnusedPartIsRefused(t *testing.T) {
	t.Parallel()
	manage := startRouter(t)
	state := func() string {
		_, queues, _ := manage("query --type queue name msgDepth maxCount", "")
		_, addresses, _ := manage("query --type address prefix", "")
		return queues + addresses
	}
	before := state()
	if !strings.Contains(before, `"msgDepth": 5`) {
		t.Fatalf("the queue lacks its messages: %s", before)
	}
	for _, tt := range []struct {
		args, in string
		status   int
		want     string // a part of stdout followed by stderr
	}{
		{"delete --type queue --name q ifEmpty=yes", "", 1, "Status: "},
		{`delete --type queue --name q --properties {"ifEmpty":true}`, "", 1, "Status: "},
		{`delete --type queue --name q --body {"ifEmpty":true}`, "", 2, `delete would ignore the key "ifEmpty" in --stdin or --body: write its arguments as NAME=VALUE`},
		{"delete --type queue --name q --stdin", `{"ifEmpty": true}`, 2, "delete would ignore"},
		{`delete --name q --properties {"ifEmpty":true}`, "", 2, "--properties applies to delete only with --type queue"},
		{"delete --type queue --name q --pretend", "", 1, "DELETE has no argument '--pretend'"},
		{"delete --name q --pretend", "", 2, "Unexpected arguments: --pretend"},
		{"create --type address prefix=p --pretend", "", 2, "create has no option --pretend"},
		{"create --type address prefix=p --no-such-option", "", 2, "create has no option --no-such-option"},
		{"create --type address prefix=p --all-routers", "", 2, "create has no option --all-routers"},
		{"create --type address prefix=p --pretend=true", "", 1, "Unknown attribute '--pretend'"},
		{"create --type address prefix=p --nmae n", "", 2, "Did you mean --name instead of --nmae?"},
		{`create --type address prefix=p --body {"priority":1}`, "", 2, "write the attributes as NAME=VALUE, or use --stdin"},
		{"create --type address prefix=p waypont=true", "", 1, "Did you mean waypoint=VALUE?"},
		{"create --type address --name a name=b prefix=p", "", 1, "--name and name=VALUE have different values"},
		{"create --type address type=autoLink prefix=p", "", 1, "--type and type=VALUE have different values"},
		{"create --type queue type=topic --name t", "", 1, "--type and type=VALUE have different values"},
		{"update --type queue --identity q identity=r maxCount=9", "", 1, "--identity and identity=VALUE have different values"},
		{"purge --name q --body {}", "", 2, "purge does not read --stdin or --body"},
		{"create --type address prefix=p multicast", "", 1, "Unknown attribute 'multicast'"},
		{"create type=address prefix=p distributon=multicast", "", 1, "Did you mean distribution=VALUE?"},
		{"create --type address --prefix=p", "", 1, "ValidationError: Unknown attribute '--prefix' for 'org.apache.qpid.dispatch.router.config.address'\nDid you mean prefix=VALUE?\n"},
		{"create --type address --stdin --pretend", `{"prefix": "p"}`, 2, "create has no option --pretend"},
		{"create --type address --stdin priority=1", `[{"prefix": "p", "priority": 1}, {"prefix": "r"}]`, 2, "would ignore the argument 'priority'"},
		{`update --type queue --name q maxCount=9 --properties {"a":1}`, "", 2, "--properties does not apply to update"},
		{"update --type queue --name q maxCont=9", "", 1, "Did you mean maxCount=VALUE?"},
		{"purge --name q --dry-run", "", 2, "--dry-run is only for apply"},
		{"purge --name q --pretend", "", 1, "PURGE has no argument '--pretend'"},
		{`purge --name q --body {"count":1}`, "", 2, "purge does not read --stdin or --body"},
		{"purge --name q selector=a=1 selector=1=1", "", 2, "selector is given more than once"},
		{"purge --name q count=1 count=3", "", 2, "count is given more than once, with different values"},
		{`purge --name q count=1 --properties {"count":3}`, "", 2, "count is given more than once"},
		{`purge --name q count=1 --properties {"count":null}`, "", 2, "count is given more than once"},
		{`delete --type queue --name q ifEmpty=yes --properties {"ifEmpty":false}`, "", 2, "ifEmpty is given more than once"},
		{"newer-operation a=1 a=2", "", 2, "a is given more than once"},
		{`delete --name q --properties {"identity":7}`, "", 2, "--properties applies to delete only with --type queue"},
		{"delete --type queue --name q --stdin", `[{"name": "q", "ifUnused": true}]`, 2, "delete would ignore"},
		{"delete --type queue --name q --stdin", `{"drain": true}`, 2, "delete would ignore"},
		{`delete --type queue --name q --body {"ifempty":true}`, "", 2, "delete would ignore"},
		{`delete --type queue --name q --body {"properties":{"ifEmpty":true}}`, "", 2, "delete would ignore"},
		{"delete --type queue --name q --stdin", `["other"]`, 2, "delete would ignore"},
		{"delete --type queue --name q --stdin", "other\nthird\n", 2, "delete would ignore"},
		{"delete --type queue --name q --body ifEmpty=yes", "", 2, "delete would ignore"},
		{`delete --type queue --name q ifEmpty=yes --body {"ifEmpty":true}`, "", 1, "Status: "},
		{"delete --type queue --name q --stdin", `[{"name": "q"}, {"name": "r"}]`, 2, "names another entity"},
		{"delete --type queue --name q --stdin", `{"type": "address", "name": "q"}`, 2, "names another entity"},
		{`delete --type queue --name q --body {"identity":"other"}`, "", 2, "names another entity"},
		{`delete --name q --properties {"name":"r"}`, "", 2, "--properties applies to delete only with --type queue"},
		{"create --type address --stdin waypoint=no", `{"prefix": "p", "waypoint": true}`, 2, "would ignore the argument 'waypoint'"},
		{"create --type address --stdin distribution=multicast", `{"prefix": "p"}`, 2, "would ignore the argument 'distribution'"},
		{"create --stdin type=linkRoute", `{"type": "address", "prefix": "p"}`, 2, "would ignore the argument 'type'"},
		{"create --type address --stdin file.json", `{"prefix": "p"}`, 2, "would ignore the argument 'file.json'"},
		{"update --type queue --name q --stdin maxCount", `{}`, 2, "would ignore the argument 'maxCount'"},
		{"create --type address prefix=p fallback=yes", "", 1, "Did you mean enableFallback=VALUE?"},
		{"purge q", "", 1, "Did you mean --name q?"},
		{"prge --name q", "", 1, "Did you mean the operation purge?"},
		{`promote --name q --body {"force":true}`, "", 2, "promote does not read --stdin or --body"},
		{"drain --stdin", `{"timeoutSeconds": 1}`, 2, "drain does not read --stdin"},
		{"newer-operation --pretend", "", 2, "newer-operation has no option --pretend"},
	} {
		if status, out, errs := manage(tt.args, tt.in); status != tt.status || !strings.Contains(out+errs, tt.want) {
			t.Errorf("%s: status %d, stdout %q, stderr %q; want %d and %q", tt.args, status, out, errs, tt.status, tt.want)
		}
		if after := state(); after != before {
			t.Fatalf("%s has changed\n%s\nto\n%s", tt.args, before, after)
		}
	}
}

// MG 12.6: the unused part changes neither stdout nor the exit status.
func TestReadWithAnUnusedPartWarns(t *testing.T) {
	t.Parallel()
	manage := startRouter(t)
	for _, tt := range []struct{ args, unused, want string }{
		{"query --type queue name", "--name other", "--name does not apply to query, which lists every entity of the type: to select one, use read"},
		{"query --type queue name", "msgDeph", "the router reports no attribute 'msgDeph' (did you mean 'msgDepth'?)"},
		{"query --type queue name", "name=other", "query takes names of attributes, and cannot select entities by name=VALUE"},
		{"query --type queue name", "--all-routers", "query has no option --all-routers"},
		{"query --type queue name", "a\x1b[2J", `the router reports no attribute 'a\x1b[2J'`},
		{"query --type queue name", "--sasl-pasword secret", "query has no option --sasl-pasword\nDid you mean --sasl-password instead of --sasl-pasword?"},
		{"read --type log --name log/DEFAULT", "--stdin", "read does not read --stdin or --body"},
		{"get-attributes --type listener", "connector", "get-attributes ignores the argument 'connector', because --type is given"},
		{"get-types", "--name x", "--name does not apply to get-types"},
		{"get-mgmt-nodes", "--type router", "--type does not apply to get-mgmt-nodes"},
		{"get-json-schema", "indnet=2", "get-json-schema has no argument 'indnet' (did you mean 'indent'?)"},
		{"browse --name q selector=1=0 count=1", "count=2", "count is given more than once, with different values"},
		{"get-json-schema", "--body text", "get-json-schema does not read --stdin or --body: write its arguments as NAME=VALUE"},
		{"browse --name q selector=1=0", "selector=2=0", "selector is given more than once: join the conditions with AND or OR"},
	} {
		status, want, errs := manage(tt.args, "")
		if status != 0 || errs != "" {
			t.Fatalf("%s: status %d, stdout %q, stderr %q", tt.args, status, want, errs)
		}
		if status, out, errs := manage(tt.args+" "+tt.unused, ""); status != 0 || out != want || errs != "Warning: "+tt.want+"\n" {
			t.Errorf("%s %s: status %d, stderr %q, stdout %.200q; want 0, the warning %q and %.200q", tt.args, tt.unused, status, errs, out, tt.want, want)
		}
	}
}

// Scripts often parse stdout and stderr together, so their forms must not cause a warning.
func TestFormsOfScriptsNeedNoWarning(t *testing.T) {
	t.Parallel()
	manage := startRouter(t)
	for _, tt := range []struct{ args, in, want string }{
		{"CREATE --type=address --name=a prefix=a --indent=-1 -v", "", `"prefix": "a"`},
		{"create type=address name=b prefix=b fallback=true", "", `"fallback": true`},
		{"create --type address prefix=c  --body= --properties {} --identity=", "", `"prefix": "c"`},
		{"create --type autoLink addr=d dir=in containerId=x", "", `"address": "d"`},
		{"create --stdin type=address prefix=e", `{"type": "address", "prefix": "e", "identity": null}`, `"prefix": "e"`},
		{"DELETE --type=address --name=a --indent=-1", "", ""},
		{"delete --name b --body {}", "", ""},
		{"update name=log/DEFAULT enable=warning+", "", `"enable": "warning+"`},
		{"create --type address --stdin waypoint=yes", `{"name": "f", "prefix": "f", "waypoint": true}`, `"waypoint": true`},
		{"create --stdin type=router.config.address", `{"type": "address", "name": "g", "prefix": "g"}`, `"prefix": "g"`},
		{"create --type address --stdin distribution=balanced", `{"name": "h", "prefix": "h"}`, `"prefix": "h"`},
		{"create --type address --stdin -", `{"name": "i", "prefix": "i"}`, `"prefix": "i"`},
		{"create --type address --name j prefix=j --body null --properties null", "", `"prefix": "j"`},
		{"create --type autoLink --stdin addr=k", `{"address": "k", "direction": "in", "containerId": "x"}`, `"address": "k"`},
		{"update --type log --identity log/SERVER --stdin identity=log/SERVER", `{"enable": "warning+"}`, `"enable": "warning+"`},
		{"delete --type address --name f --stdin", `{"type": "org.apache.qpid.dispatch.router.config.address", "name": "f", "identity": "9", "prefix": "f"}`, ""},
		{`delete --type address --name g --body {"name":"g"}`, "", ""},
		{`delete --type address --name h --properties {"locales":"en"}`, "", ""},
		{"delete --type address --name i --stdin --body null --properties null", "", ""},
		{"create --type queue --name r --identity broker/r", "", `"identity": "broker/r"`},
		{"delete --type queue --name r --stdin", `{"identity": "broker/r"}`, ""},
		{"create --type autoLink --name l address=l direction=in containerId=x", "", `"dir": "in"`},
		{"delete --type autoLink --name l --stdin", `{"name": "l", "addr": "l", "dir": "in", "externalAddr": null}`, ""},
		{"create --type queue --name s", "", `"name": "s"`},
		{`delete --type queue --name s ifEmpty=yes --properties {"ifEmpty":true}`, "", ""},
		{"purge --name q selector=1=0 selector=1=0 count=1 count=1", "", `"purged": 0`},
		{"query --type queue name router", "", `"name": "q"`},
		{"query type name", "", `"name": "log/DEFAULT"`},
		{"query --type queue name router --network", "", `"router": "`},
		{"get-attributes org.apache.qpid.dispatch.sslProfile", "", "certFile"},
		{"get-schema --type org.amqp.management --name self", "", "entityTypes"},
		{"get-log limit=1 name=self", "", ""},
		{"create --type dummy --name d", "", `"name": "d"`},
		{"callme --name d --x=1 --body text", "", `"--x": "1"`},
		{"browse q count=5", "", `"body": "5"`},
		{`purge --type queue --name q --properties {"count":1}`, "", `"purged": 1`},
	} {
		if status, out, errs := manage(tt.args, tt.in); status != 0 || !strings.Contains(out, tt.want) || errs != "" {
			t.Errorf("%s: status %d, stderr %q, stdout %.300q; want 0, nothing and %q", tt.args, status, errs, out, tt.want)
		}
	}
}

func TestSuggestionsOnStderr(t *testing.T) {
	t.Parallel()
	manage := startRouter(t)
	for _, tt := range []struct {
		args, in string
		status   int
		errs     string
	}{
		{"query --type listener prot", "", 1, "Warning: the router reports no attribute 'prot' (did you mean 'port'?)\n"},
		{"create --type queue --name r --identity 7", "", 0, "Warning: the new entity has the identity 'broker/r', not '7': the router chooses identities\n"},
		{"query --type queu", "", 1, "Did you mean --type queue?\n"},
		{"create --type address prefix=p =x", "", 1, ""},
		{"create --type address --stdin", `{"prefix": "p", "priorty": 1}`, 0, "Warning: 'priorty' on standard input is not an attribute of " +
			"org.apache.qpid.dispatch.router.config.address, and has no effect (did you mean 'priority'?)\n"},
	} {
		if status, out, errs := manage(tt.args, tt.in); status != tt.status || errs != tt.errs {
			t.Errorf("%s: status %d, stdout %q, stderr %q; want %d and stderr %q", tt.args, status, out, errs, tt.status, tt.errs)
		}
	}
}
