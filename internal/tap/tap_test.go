package tap

import (
	"fmt"
	"strings"
	"testing"

	"qdrouter/amqp"
)

func allowAll(string) bool { return true }

func open(t *testing.T, s *Set, name string, what Selection, owner Owner) (*Tap, error) {
	tap, err := s.Open(name, what, owner, allowAll)
	if err == nil {
		t.Cleanup(func() { s.Close(tap) })
	}
	return tap, err
}

func TestTapsAreLimited(t *testing.T) {
	var s Set
	count := func(owner func(i int) Owner) (n int, err error) {
		for ; err == nil; n++ {
			_, err = open(t, &s, fmt.Sprint(len(s.All())), Selection{}, owner(n))
		}
		return n - 1, err
	}
	if n, err := count(func(int) Owner { return Owner{User: "ann"} }); n != maxTapsPerUser || err != errUserLimit {
		t.Errorf("one user gets %d taps: %v", n, err)
	}
	if n, err := count(func(i int) Owner { return Owner{User: fmt.Sprint(i)} }); n != maxTaps/2-maxTapsPerUser || err != errLimit {
		t.Errorf("other restricted users get %d taps: %v", n, err)
	}
	if n, err := count(func(i int) Owner { return Owner{User: []string{"ann", "bob", "cy"}[i%3], IsOperator: true} }); n != maxTaps/2 || err != errLimit {
		t.Errorf("operators get %d taps: %v", n, err)
	}
}

func TestTapsAreCountedAndNamedPerTenant(t *testing.T) {
	var s Set
	for tenant := range maxTenantTaps/maxTapsPerTenant + 1 {
		for i := range maxTapsPerTenant + 1 {
			var want error
			if i == maxTapsPerTenant || tenant == maxTenantTaps/maxTapsPerTenant {
				want = errTenantLimit
			}
			if _, err := open(t, &s, fmt.Sprint(i), Selection{}, Owner{User: fmt.Sprint(i), Space: fmt.Sprint(tenant, "/")}); err != want {
				t.Errorf("tap %d of tenant %d: %v, want %v", i, tenant, err, want)
			}
		}
	}
	if _, err := open(t, &s, "0", Selection{}, Owner{User: "ann"}); err != nil {
		t.Errorf("a user without a tenant: %v", err)
	}
}

func TestALineNamesOnlyClientsOfItsRouter(t *testing.T) {
	l := Line{Sender: &Client{Router: "Hub"}, Consumers: []Client{{Router: "Other"}}}
	if l.AttributeTo("Site"); l.Sender.Router != "Site" || l.Consumers[0].Router != "Site" {
		t.Errorf("the clients are %+v and %+v, want both at Site", l.Sender, l.Consumers)
	}
}

func TestLinesAreLimited(t *testing.T) {
	tap, _ := open(t, new(Set), "t", Selection{Outcomes: []string{"rejected"}}, Owner{})
	offer := func(count int, l Line) {
		for range count {
			if tap.Begin() {
				tap.End(&l)
			}
		}
	}
	for name, c := range map[string]struct {
		count          int
		line           Line
		lines, skipped int
	}{
		"selected":             {maxLines + 1, Line{Outcome: "rejected"}, maxLines, 1},
		"other":                {maxBegun + 1, Line{Outcome: "accepted"}, 0, 1},
		"other, with a sender": {maxLines, Line{Outcome: "accepted", Sender: &Client{}, ToQueue: true}, maxLines / 2, 0},
	} {
		offer(c.count, c.line)
		if lines, skipped := tap.Take(); len(lines) != c.lines || int(skipped) != c.skipped {
			t.Errorf("%s: %d lines and %d skipped, want %d and %d", name, len(lines), skipped, c.lines, c.skipped)
		}
	}
	unended := 0
	for ; tap.Begin(); unended++ {
		tap.Take()
	}
	if unended != maxOpen {
		t.Errorf("%d messages are examined without an end", unended)
	}
}

func TestOldReplyAddressesAreForgotten(t *testing.T) {
	tap, _ := open(t, new(Set), "t", Selection{Address: "a", Replies: true}, Owner{})
	for i := range 2*maxReplies + 1 {
		tap.Follow(fmt.Sprint(i))
	}
	for name, want := range map[string]bool{"a": true, "a::audit": true, "ab": false, "0": false, fmt.Sprint(maxReplies): true} {
		if got, _ := tap.Watches(name); got != want {
			t.Errorf("%s is watched: %v", name, got)
		}
	}
}

func TestBodyIsCut(t *testing.T) {
	long := strings.Repeat("x", 1000)
	for _, c := range []struct {
		body any
		want string
	}{{"short", "short"}, {[]byte("a\xff"), "a\ufffd"}, {long, long[:maxField] + "..."},
		{amqp.Map{{Key: "a", Value: amqp.List{int32(1), "two", nil}}}, `{"a": [1, "two", null]}`}} {
		message := (&amqp.Message{Properties: &amqp.Properties{MessageID: "1"}, Body: c.body}).Append(nil)
		var l Line
		if l.Describe(message, true, true); l.Body != c.want || l.MessageID != "1" {
			t.Errorf("the line of %q is %+v", c.want, l)
		}
		for end := range message {
			var part Line
			if part.Describe(message[:end], false, false); part.Body != "" {
				t.Errorf("a body is shown without a request: %q", part.Body)
			}
			part.Describe(message[:end], false, true) // a truncated message must not cause a panic
		}
	}
}

func TestRepeatedOutcomesCountOnce(t *testing.T) {
	if got, err := ParseOutcomes(strings.Repeat("Accepted, ", 1000) + "none"); err != nil || fmt.Sprint(got) != "[accepted none]" {
		t.Errorf("the outcomes are %v: %v", got, err)
	}
}
