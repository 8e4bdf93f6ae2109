package shared

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"qdrouter/config"
	"qdrouter/internal/files/format"
)

var start = time.Unix(1e9, 0)

func at(seconds int) time.Time { return start.Add(time.Duration(seconds) * time.Second) }

func version(serial int64) Version { return Version{serial, fmt.Sprint("digest", serial)} }

// requests returns the seconds at which a follower asks, with the source and "!" for a fetch.
func requests(f *Follower, from, to int) (all []string) {
	for second := from; second < to; second++ {
		for _, ask := range f.Due(at(second)) {
			all = append(all, fmt.Sprint(second, ask.Source)+map[bool]string{true: "!"}[ask.WantsText])
		}
	}
	return all
}

func TestWhenAFollowerAsks(t *testing.T) {
	hear := func(f *Follower, source string, serial int64) {
		f.Heard(&Reply{Source: source, Version: version(serial)}, start)
	}
	for _, c := range []struct {
		name    string
		held    Version
		prepare func(*Follower)
		seconds int
		want    string
	}{
		{"without a text", Version{}, func(*Follower) {}, 3, "0A 0B 1A 1B 2A 2B"},
		{"one source is silent", version(1), func(f *Follower) { hear(f, "B", 1) }, 100, "0A 1A 3A 7A 15A 31A 61A 91A"},
		{"up to date", version(2), func(f *Follower) { hear(f, "A", 2); hear(f, "B", 1) }, 121, "120A 120B"},
		{"another source's answer", version(1), func(f *Follower) { hear(f, "A", 1); hear(f, "B", 1); hear(f, "C", 9) }, 100, ""},
		{"the newest source first", version(1), func(f *Follower) { hear(f, "A", 2); hear(f, "B", 3) }, 6, "0B! 1B 3B 5A!"},
		{"refused at both", version(1), func(f *Follower) {
			hear(f, "A", 2)
			f.Refused("A", Refusal{Version: version(2)})
			hear(f, "B", 2)
		}, 100, ""},
		{"an older text than the refused one", version(1), func(f *Follower) {
			hear(f, "A", 3)
			hear(f, "B", 2)
			f.Refused("A", Refusal{Version: version(3)})
		}, 1, "0B!"},
		{"reconsidered", version(1), func(f *Follower) {
			hear(f, "A", 2)
			hear(f, "B", 1)
			f.Refused("A", Refusal{Version: version(2)})
			f.Reconsider()
		}, 1, "0A! 0B"},
		{"an announcement is confirmed", version(2), func(f *Follower) {
			hear(f, "A", 2)
			f.Heard(&Reply{Source: "B", Version: version(2), Announcement: true}, start)
		}, 1, "0B"},
	} {
		f := NewFollower([]string{"A", "B"}, c.held)
		c.prepare(f)
		if got := strings.Join(requests(f, 0, c.seconds), " "); got != c.want {
			t.Errorf("%s: the requests are %q, want %q", c.name, got, c.want)
		}
	}
}

func TestSlowTextIsRarelyRequestedAgain(t *testing.T) {
	f := NewFollower([]string{"A"}, Version{})
	f.Heard(&Reply{Source: "A", Version: version(1)}, start)
	fetches := slices.DeleteFunc(requests(f, 0, 60), func(r string) bool { return !strings.HasSuffix(r, "!") })
	if want := []string{"0A!", "5A!", "15A!", "35A!"}; !slices.Equal(fetches, want) {
		t.Errorf("the fetches are %v, want %v", fetches, want)
	}
	f.Heard(&Reply{Source: "A", Version: version(1)}, at(60))
	if got := f.Problems("me", at(60)); len(got) != 1 || !strings.Contains(got[0].Text, "has not arrived") {
		t.Errorf("the problems are %v", got)
	}
}

func TestProblemsOfAFollower(t *testing.T) {
	for _, c := range []struct {
		a, b Version // the zero value is a silent source
		want string
	}{
		{version(5), version(5), ""},
		{version(5), version(6), ""},
		{version(5), version(4), "warning source B"},
		{Version{5, "other"}, version(5), "warning source A"},
		{version(5), Version{}, "info source B"},
		{Version{}, Version{}, "warning me cut off"},
		{version(7), version(5), "warning me refused"},
	} {
		f := NewFollower([]string{"A", "B"}, version(5))
		f.Due(start)
		f.Refused("A", Refusal{Version: version(7)})
		for source, v := range map[string]Version{"A": c.a, "B": c.b} {
			if v.Serial > 0 {
				f.Heard(&Reply{Source: source, Version: v}, start)
			}
		}
		var got []string
		for _, p := range f.Problems("me", start.Add(silenceLimit)) {
			got = append(got, fmt.Sprint(p.Severity, " ", p.Subject))
		}
		if strings.Join(got, ", ") != c.want {
			t.Errorf("sources with %v and %v give the problems %q, want %q", c.a, c.b, got, c.want)
		}
	}
}

func TestSourceAnnouncesUntilItIsAsked(t *testing.T) {
	var s Source[string]
	s.Publish(version(1), func(string) int { return 100 })
	s.Asked("answers", "answers", false, start)
	s.Asked("gone", "gone", false, start)
	counts := map[string]int{}
	for second := range 1000 {
		switch second {
		case 10:
			s.Publish(version(2), func(string) int { return 100 })
		case 21:
			s.Asked("answers", "answers", false, at(second))
		}
		for _, a := range s.Due(at(second)) {
			counts[fmt.Sprint(a.To, " ", a.Announcement)]++
		}
	}
	if got := fmt.Sprint(counts); got != "map[answers true:3 gone true:71]" || len(s.followers) != 0 {
		t.Errorf("the messages are %s, and %d followers remain", got, len(s.followers))
	}
}

func TestSourceDoesNotRepeatATextAtOnce(t *testing.T) {
	var s Source[int]
	s.Publish(version(1), func(int) int { return 100 })
	var sent []int
	for second := range 8 {
		s.Asked("eager", second, true, at(second))
		for _, a := range s.Due(at(second)) {
			sent = append(sent, a.To)
		}
	}
	if want := []int{0, 3, 6}; !slices.Equal(sent, want) {
		t.Errorf("the text is sent in the seconds %v, want %v", sent, want)
	}
}

func TestSourceIsBounded(t *testing.T) {
	var s Source[int]
	s.Publish(version(1), func(int) int { return textRate / 4 })
	for i := range MaxFollowers + 10 {
		for range 2 {
			s.Asked(fmt.Sprint(i), i, true, start)
		}
	}
	var sent []int
	for _, a := range slices.Concat(s.Due(start), s.Due(start), s.Due(at(1))) {
		sent = append(sent, a.To)
	}
	if want := []int{0, 1, 2, 3, 4, 5, 6, 7}; !slices.Equal(sent, want) || len(s.followers) != MaxFollowers {
		t.Errorf("the text goes to %v, want %v; the source remembers %d followers", sent, want, len(s.followers))
	}
}

func sampleText(t testing.TB) *config.SharedText {
	text, err := config.ParseShared("my \"net\".conf", []byte("version { serial: 7 }\n"))
	if err != nil {
		t.Fatal(err)
	}
	return text
}

func TestOnlyRoutersGetOrGiveAText(t *testing.T) {
	for replyTo, valid := range map[string]bool{
		"_edge/shop/$configuration": true, "_topo/0/A/$configuration": true,
		"_topo/0/all/$configuration": false, "_topo/0/A/temp.x": false, "_topo/0/A/temp.x/$configuration": false, "$configuration": false, "": false,
	} {
		if q := DecodeRequest((&Request{ReplyTo: replyTo, ID: "id"}).Encode("to")); (q != nil) != valid {
			t.Errorf("a request with the reply address %q is taken: %v", replyTo, q != nil)
		}
	}
	text := sampleText(t)
	reply := Reply{ID: "secret", Source: "guess", Version: VersionOf(text), Name: text.Name, Packed: Pack(text)}
	if DecodeReply(reply.Encode("to"), "guess") != nil {
		t.Error("a reply with another id is taken")
	}
	if got, err := DecodeReply(reply.Encode("to"), "secret").Text(); err != nil || got.Serial != 7 {
		t.Errorf("the text is %v: %v", got, err)
	}
	reply.Serial++
	if _, err := reply.Text(); err != errOtherVersion {
		t.Errorf("a text with another serial gives %v", err)
	}
	reply.Packed = Pack(&config.SharedText{Data: make([]byte, 8*config.MaxSharedSize)})
	if _, err := reply.Text(); !strings.Contains(fmt.Sprint(err), "at most") {
		t.Errorf("a large text gives %v", err)
	}
}

func TestCopyOfVersionOneStaysReadable(t *testing.T) {
	const stored = "# qdrouter shared configuration, format 1 serial 7 digest 3ab98288e4b1eec9a4c61b21d74e3838 name \"my \\\"net\\\".conf\"\nversion { serial: 7 }\n"
	if got := string(EncodeCopy(sampleText(t))); got != stored {
		t.Errorf("the copy is %q, want %q", got, stored)
	}
	if text, err := DecodeCopy([]byte(stored)); err != nil || text.Name != sampleText(t).Name {
		t.Errorf("the text is %v: %v", text, err)
	}
	if _, err := DecodeCopy([]byte("# qdrouter shared configuration, format 3 anything")); !errors.Is(err, format.ErrNewer) {
		t.Errorf("a later format gives %v", err)
	}
	for end := range len(stored) {
		if _, err := DecodeCopy([]byte(stored[:end])); err == nil {
			t.Errorf("the first %d bytes are taken for the copy", end)
		}
	}
}

func FuzzMessagesAndCopies(f *testing.F) {
	text := sampleText(f)
	f.Add(EncodeCopy(text))
	f.Add((&Request{ReplyTo: "_edge/a/$configuration", ID: "id"}).Encode("to"))
	f.Add((&Reply{ID: "id", Version: VersionOf(text), Packed: Pack(text)}).Encode("to"))
	f.Fuzz(func(_ *testing.T, data []byte) {
		DecodeRequest(data)
		_, _ = DecodeCopy(data)
		if r := DecodeReply(data, "id"); r != nil {
			_, _ = r.Text()
		}
	})
}
