package queuelink

import "testing"

// QUEUE 9.10. The sender has sent the numbers 1 to 4, and knows less of some of their stamps.
func TestAnswerIsOfOtherMessages(t *testing.T) {
	stamps := map[uint64]Stamp{1: {}, 2: {Nonce: 7, Arrived: 100}, 3: {Arrived: 100}, 4: {Nonce: 7}}
	sent := func(number uint64) (Stamp, bool) {
		s, ok := stamps[number]
		return s, ok
	}
	for _, c := range []struct {
		name    string
		highest uint64
		last    Stamped
		want    bool
	}{
		{"nothing has arrived", 0, Stamped{}, false},
		{"the same stamp", 2, Stamped{2, Stamp{7, 100}}, false},
		{"another nonce at the same time", 2, Stamped{2, Stamp{8, 100}}, true},
		{"the last message has had its outcome", 1, Stamped{1, Stamp{8, 99}}, false},
		{"after a restart, the same time", 3, Stamped{3, Stamp{8, 100}}, false},
		{"after a restart, another time", 3, Stamped{3, Stamp{8, 101}}, true},
		{"a client's message, the same nonce", 4, Stamped{4, Stamp{Nonce: 7}}, false},
		{"a client's message, another nonce", 4, Stamped{4, Stamp{Nonce: 8}}, true},
		{"a number that was not sent", 2, Stamped{5, Stamp{7, 100}}, true},
		{"the last message is not the highest", 4, Stamped{2, Stamp{8, 100}}, true},
		{"a broker without stamps", 4, Stamped{}, false},
		{"a broker without stamps, a number that was not sent", 5, Stamped{}, true},
	} {
		answer := Answer{Last: c.last}
		for n := range c.highest {
			answer.Enqueued.Add(n + 1)
		}
		answer, _ = ParseAnswer(answer.AddTo(nil))
		if got := answer.IsOfOtherMessages(sent); got != c.want {
			t.Errorf("%s: got %v, want %v", c.name, got, c.want)
		}
	}
}

func FuzzForwardTag(f *testing.F) {
	f.Add(AppendForwardTag(nil, 1, Stamped{Number: 300}))
	f.Add(AppendForwardTag(nil, 2, Stamped{300, Stamp{7, 100}}))
	f.Fuzz(func(t *testing.T, tag []byte) {
		position, m := ParseForwardTag(tag)
		if gotPosition, got := ParseForwardTag(AppendForwardTag(nil, position, m)); gotPosition != position || got != m {
			t.Errorf("%x is read as %d, %v, and after encoding as %d, %v", tag, position, m, gotPosition, got)
		}
	})
}

func TestLinkAgeLeavesTheRestOfTheTag(t *testing.T) {
	for _, m := range []Stamped{{Number: 1}, {300, Stamp{Nonce: 7}}, {1 << 63, Stamp{7, 100}}} {
		tag := AppendForwardTag(nil, 9, m)
		if age, ok := ParseLinkAge(tag); ok {
			t.Errorf("the tag of %v has the age %d, want none", m, age)
		}
		tag = AppendLinkAge(tag, m, 70_000)
		position, got := ParseForwardTag(tag)
		if age, ok := ParseLinkAge(tag); !ok || age != 70_000 || position != 9 || got != m {
			t.Errorf("the tag of %v is read as %v at position %d, with the age %d, %v", m, got, position, age, ok)
		}
	}
}
