package config

import (
	"fmt"
	"strings"
	"testing"
)

// CFG P19, P20, QUEUE 3.19, 7.13.
func TestMisleadingPolicyItemsAreNamed(t *testing.T) {
	for group, want := range map[string]string{
		`"users": "*", "sources": "*, mail.${user}", "targetPattern": "${user}.*"`: "",
		`"users": "a, b", "targetPattern": "${user}.#"`:                            "",
		`"users": "a.b", "targets": "${user}/*"`:                                   "",
		`"users": "a, a.b", "targetPattern": "${user}.#"`:                          "'${user}.#' does not apply to the user 'a.b'",
		`"users": "*", "targetPattern": "#.${user}"`:                               "'#.${user}' does not apply",
		`"users": "*", "clientIds": "${user}/*"`:                                   "",
		`"users": "*", "targets": "${user}*"`:                                      "of the user 'ab'",
		`"users": "a", "sourcePattern": "h/events.*"`:                              "'h/events.*' does not open",
		`"users": "a", "sources": "events.*"`:                                      "'events.*' does not open",
		`"users": "events", "sources": "${user}.*"`:                                "'${user}.*' does not open",
		`"users": "a", "sources": "events.*, events.eu::billing"`:                  "",
		`"users": "a, b", "sources": "_$qd.*, ${user}, ${user}.*"`:                 "",
		`"users": "*", "sources": "${user}", "hostedAddresses": "${user}.*"`:       "",
		`"users": "*", "sources": "${user}/*"`:                                     "'${user}/*' does not open",
		`"users": "a.b", "hostedAddresses": "${user}.*"`:                           "does not apply to the user 'a.b'",
		`"users": "*", "hostedAddresses": "${user}*"`:                              "of the user 'ab'",
		`"users": "a", "sources": "app.*"`:                                         "'app.*' does not open 'app.dead'",
		`"users": "a", "sources": "app.*, app.dead"`:                               "",
		`"users": "a", "sourcePattern": "app.#"`:                                   "",
		`"users": "a", "sources": "jobs.*"`:                                        "'jobs.*' does not open 'h/jobs.dead'",
	} {
		cfg, err := Parse("test.json", FormatJSON, []byte(`[["policy", {"enableVhostPolicy": true}], ["topic", {"name": "h/events.eu"}],
			["queue", {"name": "app.dead"}], ["queueTemplate", {"prefix": "h/jobs", "deadLetterAddress": "h/jobs.dead"}],
			["subscription", {"name": "h/events.eu::billing"}], ["topic", {"name": "prices"}], ["subscription", {"name": "prices::a"}],
			["vhost", {"hostname": "h", "groups": {"g": {"remoteHosts": "*", `+group+`}}}]]`))
		if err != nil {
			t.Fatal(err)
		}
		if got := cfg.Unadmitted(); (len(got) == 0) != (want == "") || !strings.Contains(fmt.Sprint(got), want) {
			t.Errorf("%s: got %v, want %q", group, got, want)
		}
	}
}
