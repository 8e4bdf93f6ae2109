package report

import (
	"context"
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"os"
	"os/exec"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"
	"unicode"
	"unicode/utf8"

	"qdrouter/internal/base/safetext"
	"qdrouter/internal/testkit/testsize"
	"qdrouter/tools/cli"
)

// hostileNames returns names with the syntax of shells, terminals, options, CSV and URLs. Their commands only create a file in the
// working directory.
func hostileNames() []string {
	parts := []string{
		"a", "7", " ", "  ", "\t", "\n", "\r", "'", `"`, `\`, `\n`, "$(:>made)", "`:>made`", ";:>made;", "$HOME", "${IFS}", "!", "!!", "!a", "^", "#", "*", "?",
		"~", "{a,b}", "&", "|", "(", ")", "%s", "%", "-", "--", "=", ",", ",=", "@", "x://u:p@h", "\x01", "\x03", "\x04", "\x15", "\x1b[2J", "\x7f",
		"\u0085", "\u00a0", "\u202e", "\u2028", "\ufe0f", "é", "注", "\xff",
	}
	names := append(slices.Clone(parts), "--version", "Zürich:b/Aufträge", "ãÊÍ", "jobs.c\"\"\t$(:>made)", "a\n\n", "a,=$(:>made)")
	random := rand.New(rand.NewPCG(1, 2))
	for range 150 {
		name := ""
		for range 2 + random.IntN(6) {
			name += parts[random.IntN(len(parts))]
		}
		names = append(names, name)
	}
	return names
}

// A pasted is a suggested command, with the option whose value must be the name.
type pasted struct{ line, option, name string }

var nextCommand = regexp.MustCompile(`(?im)^ *next: ((?:# )?qd.*)$`)

// unquotable matches the names that may get a comment instead of a command.
var unquotable = regexp.MustCompile(`[^ -~]|  |,|://`)

// suggestionsFor returns the commands that the reports print for an address, a broker and a router of that name.
func suggestionsFor(t *testing.T, name string) (list []pasted) {
	opts := Options{Now: time.Now, Bus: "[::1]:5672"}
	list = append(list, pasted{WhyCommand(opts.Bus, name), "why", name})
	if !utf8.ValidString(name) {
		return list // a management reply cannot contain it
	}
	quote := func(text string) []byte { b, _ := json.Marshal(text); return b }
	add := func(option, tables string, run func(*fakeRouter, *strings.Builder) error) {
		var out strings.Builder
		err := run(fakeOf(t, `{"operations": {"GET-MGMT-NODES": []},
			"router": {"attributeNames": ["id", "mode", "recentFailures"], "results": [["A", "interior", []]]}, `+tables+`}`), &out)
		m := nextCommand.FindStringSubmatch(out.String())
		if err != nil || m == nil {
			t.Fatalf("no command with --%s for %q: %v\n%s", option, name, err, &out)
		}
		list = append(list, pasted{m[1], option, name})
	}
	doctor := func(f *fakeRouter, out *strings.Builder) error {
		_, err := Doctor(t.Context(), f.open, "$management", opts, out)
		return err
	}
	const addresses = `"router.address": {"attributeNames": ["name", "blockedReason"], "results": [[%s, %s]]}, ` + noProblems
	blocked := fmt.Sprintf(addresses, quote("M0"+name), `{"code": "no-consumer", "text": "No receiver"}`)
	add("why", blocked, doctor)
	add("why", blocked, func(f *fakeRouter, out *strings.Builder) error {
		return Trace(t.Context(), f.open, "$management", name, opts, nil, out)
	})
	add("name", fmt.Sprintf(`"knownBroker": {"attributeNames": ["name", "online", "awaitedCount"], "results": [[%s, false, 1]]}, %s`,
		quote(name), brokerOffline(name, "A broker is offline", "")), doctor)
	add("router", fmt.Sprintf(addresses, `"M0q"`, fmt.Sprintf(`{"code": "queue-full", "text": "Full", "router": %s}`, quote(name))),
		func(f *fakeRouter, out *strings.Builder) error {
			return Why(t.Context(), f.open, "$management", "q", opts, out)
		})
	return list
}

// optionValue returns the value of an option, as the tools parse it.
func optionValue(option string, args []string) (value string) {
	flags := cli.NewFlags()
	flags.StringP("bus", "b", "", "")
	flags.StringP("router", "r", "", "")
	flags.String("why", "", "")
	flags.String("name", "", "")
	flags.Bool("queues", false, "")
	var out strings.Builder
	c := cli.Command{Name: "tool", Arguments: true, Groups: []cli.Group{{Flags: flags}}, Run: func(context.Context, []string, cli.Streams) error {
		value = flags.Lookup(option).Value.String()
		return nil
	}}
	c.Main(args, cli.Streams{Out: &out, Err: &out})
	return value + out.String()
}

func TestSuggestedCommandsGiveBackTheName(t *testing.T) {
	testsize.Long(t)
	var all []pasted
	for _, name := range hostileNames() {
		all = append(all, suggestionsFor(t, name)...)
	}
	// The tools are functions that print their arguments.
	script := `qdstat() { printf '%s\0' "$@" END; }; qdmanage() { qdstat "$@"; }` + "\n"
	csv := routerView{opts: Options{CSV: true}}
	for _, p := range all {
		command, _, _ := strings.Cut(p.line, "   # ")
		if strings.ContainsFunc(p.line, func(r rune) bool { return r < ' ' || (r > '~' && !unicode.In(r, unicode.L, unicode.M, unicode.N)) }) || csv.safeLine(safetext.RedactURLs(command)) != command {
			t.Errorf("the command for %q has a character that is neither printable ASCII nor a letter, or escaping changes it: %q", p.name, p.line)
		}
		script += p.line + "\n"
	}
	all = slices.DeleteFunc(all, func(p pasted) bool { // the shells must run nothing for these lines
		isComment := strings.HasPrefix(p.line, "# ")
		if isComment && !unquotable.MatchString(p.name) {
			t.Errorf("%q gets no command: %s", p.name, p.line)
		}
		return isComment
	})
	for _, shell := range []string{"sh", "LC_ALL=C.UTF-8 bash --norc", "LC_ALL=C bash --norc -i", "LC_ALL=C.UTF-8 bash --norc -i"} {
		t.Run(shell, func(t *testing.T) {
			dir := t.TempDir()
			cmd := exec.CommandContext(t.Context(), "env", strings.Fields(shell)...)
			cmd.Dir, cmd.Stdin, cmd.Env = dir, strings.NewReader(script), []string{"PATH=" + os.Getenv("PATH"), "HOME=" + dir, "HISTFILE=", "TERM=dumb"}
			cmd.SysProcAttr = &syscall.SysProcAttr{Setsid: true} // an interactive shell must not take over the test's terminal
			out, err := cmd.Output()
			if made, _ := os.ReadDir(dir); len(made) > 0 {
				t.Errorf("the commands created %v", made)
			}
			calls := strings.Split(strings.TrimSuffix(string(out), "\x00END\x00"), "\x00END\x00")
			if err != nil || len(calls) != len(all) {
				t.Fatalf("%d of %d commands ran: %v", len(calls), len(all), err)
			}
			for i, p := range all {
				if got := optionValue(p.option, strings.Split(calls[i], "\x00")); got != p.name {
					t.Errorf("%s\ngives --%s %q, want %q", p.line, p.option, got, p.name)
				}
			}
		})
	}
}

func TestEventsKeepACommandOnOneLine(t *testing.T) {
	var out strings.Builder
	command := connectedRouter.forgetCommand("a router with a long name:its broker").String()
	printHanging(Screen{Out: &out, Terminal: true, Size: func() (int, int) { return 40, 24 }}, "", "if it is gone, run: "+command)
	if !strings.Contains(out.String(), command) {
		t.Errorf("%q lacks %q", &out, command)
	}
}
