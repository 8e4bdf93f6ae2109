package main

import (
	"strings"
	"testing"

	"qdrouter/tools/cli"
)

func run(args ...string) (status int, out, errs string) {
	var o, e strings.Builder
	status = command().Main(args, cli.Streams{In: strings.NewReader(""), Out: &o, Err: &e})
	return status, o.String(), e.String()
}

const usage = `usage: qdmanage <operation> [-h] [--version] [--completion SHELL] [-v]
                            [-r ROUTER-ID] [-d EDGE-ROUTER-ID] [--type TYPE]
                            [--name NAME] [--identity ID] [--indent INDENT]
                            [--stdin] [--network] [--body BODY]
                            [--properties PROPERTIES] [--count N] [--durable]
                            [--ttl DURATION] [--json] [--duration DURATION]
                            [--rate N] [--size BYTES] [--senders N]
                            [--receivers N] [--receiver-bus URL] [--queue]
                            [--presettled] [--request] [--in-flight N]
                            [--credit N] [--address-prefix PREFIX]
                            [--allow-shared] [--fanout] [--format FORMAT]
                            [--unsaved] [--dry-run] [--yes] [--serial N]
                            [--all] [--wait-timeout DURATION] [-b URL]
                            [-t SECS] [--ssl-certificate CERT] [--ssl-key KEY]
                            [--ssl-trustfile TRUSTED-CA-DB]
                            [--ssl-password PASSWORD]
                            [--ssl-password-file SSL-PASSWORD-FILE]
                            [--sasl-mechanisms SASL-MECHANISMS]
                            [--sasl-username SASL-USERNAME]
                            [--sasl-password SASL-PASSWORD]
                            [--sasl-password-file SASL-PASSWORD-FILE]
                            [--ssl-disable-peer-name-verify]
                            [--ssl-password-prompt] [--sasl-password-prompt]
                            [--token-file FILE] [--profile FILE]
`

func TestUsageErrors(t *testing.T) {
	const readUsage = "usage: qdmanage read --type TYPE --name NAME [options]\n"
	for _, tt := range []struct{ args, usage, want string }{
		{"", usage, "No operation specified"},
		{"--name x", usage, "No operation specified"},
		{"read -b host:nosuchservice surplus", readUsage, "Unexpected arguments: surplus"},
		{"read --bus", readUsage, "argument -b/--bus: expected one argument"},
		{"read --i x", readUsage, "ambiguous option: --i could match --identity, --indent"},
		{"read --indent x", readUsage, "argument --indent: invalid int value: 'x'"},
		{"help purj", usage, "there is no help for the operation 'purj' (did you mean 'purge'?)"},
	} {
		status, out, errs := run(strings.Fields(tt.args)...)
		if want := tt.usage + "qdmanage <operation>: error: " + tt.want + "\n"; status != 2 || out != "" || errs != want {
			t.Errorf("%s: status %d, stdout %q, stderr\n%s\nwant 2, nothing and\n%s", tt.args, status, out, errs, want)
		}
	}
}

func TestHelpAndVersion(t *testing.T) {
	if status, out, errs := run("--help"); status != 0 || !strings.HasPrefix(out, usage) || errs != "" {
		t.Errorf("--help: status %d, stderr %q, stdout\n%s", status, errs, out)
	}
	if status, out, errs := run("--version"); status != 0 || strings.Count(out, "\n") != 1 || errs != "" {
		t.Errorf("--version: status %d, stderr %q, stdout %q", status, errs, out)
	}
}

// Unlike qdstat, qdmanage accepts -r together with -d (MG 11.3). An error before the request is one line on stdout.
func TestErrorsGoToStdout(t *testing.T) {
	status, out, errs := run("-b", "host:nosuchservice", "-r", "A", "query", "-d", "B", "--unknown")
	if want := "ValueError: Not a valid port number or service name: 'nosuchservice'\n"; status != 1 || out != want || errs != "" {
		t.Errorf("status %d, stdout %q, stderr %q; want 1, %q and nothing", status, out, errs, want)
	}
}
