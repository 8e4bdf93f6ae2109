package selector

import (
	"fmt"
	"math"
	"math/rand/v2"
	"regexp"
	"runtime"
	"strings"
	"testing"

	"qdrouter/amqp"
)

func withProperties(properties amqp.Map) []byte {
	return (&amqp.Message{ApplicationProperties: properties, Body: "x"}).Append(nil)
}

func withP(value any) []byte { return withProperties(amqp.Map{{Key: "p", Value: value}}) }

func mustParse(t testing.TB, text string) *Selector {
	t.Helper()
	s, err := Parse(text)
	if err != nil {
		t.Fatal(err)
	}
	return s
}

func joined(n int, format, separator string) string {
	terms := make([]string, n)
	for i := range terms {
		terms[i] = fmt.Sprintf(format, i)
	}
	return strings.Join(terms, separator)
}

// shapes return a selector and a message that both grow with n. 100 is a large selector in practice.
var shapes = map[string]func(n int) (string, []byte){
	"in": func(n int) (string, []byte) {
		return "p IN (" + joined(n, "'v%d'", ",") + ")", withP(strings.Repeat("v", n))
	},
	"names": func(n int) (string, []byte) {
		var properties amqp.Map
		for i := range n {
			properties = append(properties, amqp.MapEntry{Key: fmt.Sprint("p", i), Value: int32(i)})
		}
		return joined(n, "p%d<0", " OR "), withProperties(properties)
	},
	"suffix": func(n int) (string, []byte) {
		return "p LIKE '%" + strings.Repeat("a", 15*n) + "b'", withP(strings.Repeat("a", 150*n))
	},
	"substrings": func(n int) (string, []byte) {
		return "p LIKE '" + strings.Repeat("%ab", n) + "%c%'", withP(strings.Repeat("aaaaaaaaab", n))
	},
}

func TestStepsGrowLinearly(t *testing.T) {
	for name, shape := range shapes {
		steps := func(n int) int {
			text, m := shape(n)
			s := mustParse(t, text)
			s.Match(m, 0)
			steps, _ := s.Cost()
			return steps
		}
		if small, large := steps(100), steps(1000); large > 11*small {
			t.Errorf("%s: %d steps, and %d at ten times the size", name, small, large)
		}
	}
}

func TestStepBudget(t *testing.T) {
	long := strings.Repeat("a", 1<<20)
	for _, tt := range []struct {
		name, text string
		within     bool
	}{
		{"ten searches of a long property", joined(10, "p LIKE '%%x%d%%'", " OR ") + " OR TRUE", true},
		{"many searches", joined(500, "p LIKE '%%x%d%%'", " OR ") + " OR TRUE", false},
		{"a long literal", "p NOT LIKE '%" + strings.Repeat("a", 15000) + "b%'", false},
		{"many wildcards", "p NOT LIKE '%" + strings.Repeat("a_", 5000) + "b'", false},
		{"many comparisons", strings.Repeat("p<p OR ", 2000) + "TRUE", false},
	} {
		s := mustParse(t, tt.text)
		taken := s.Match(withP(long), 0)
		if steps, budget := s.Cost(); taken != tt.within || (steps <= budget) != tt.within {
			t.Errorf("%s: taken %v after %d of %d steps, want within the budget: %v", tt.name, taken, steps, budget, tt.within)
		}
	}
}

func TestLikeAgreesWithRegularExpressions(t *testing.T) {
	r := rand.New(rand.NewPCG(1, 2))
	random := func(alphabet []rune) string {
		s := make([]rune, r.IntN(8))
		for i := range s {
			s[i] = alphabet[r.IntN(len(alphabet))]
		}
		return string(s)
	}
	for range 2000 {
		pattern := random([]rune("aaß%%_"))
		s := mustParse(t, "p LIKE '"+pattern+"'")
		model := regexp.MustCompile("^" + strings.NewReplacer("%", ".*", "_", ".").Replace(pattern) + "$")
		for range 10 {
			if text := random([]rune("aaßb")); s.Match(withP(text), 0) != model.MatchString(text) {
				t.Fatalf("%q LIKE %q: want %v", text, pattern, model.MatchString(text))
			}
		}
	}
}

// FuzzSelector fails on a panic, and on steps or allocations out of proportion to the input.
func FuzzSelector(f *testing.F) {
	for _, s := range []string{"colour LIKE 'r%!' ESCAPE '!' OR size BETWEEN -1 AND 0x1F", "JMSPriority / 0 <> 1e3 AND NOT (a IN ('x', 5))", "amqp.to IS NOT NULL"} {
		f.Add(s, message())
	}
	f.Add("p NOT LIKE '%"+strings.Repeat("a_", 1000)+"b'", withP(strings.Repeat("a", 10000)))
	f.Add("p IS NULL", withP(make(amqp.List, 100_000)))
	f.Fuzz(func(t *testing.T, text string, m []byte) {
		var before, after runtime.MemStats
		runtime.ReadMemStats(&before)
		s, err := Parse(text)
		if err == nil {
			s.Match(m, 1)
		}
		runtime.ReadMemStats(&after)
		if got, most := after.TotalAlloc-before.TotalAlloc, uint64(256<<10+1024*len(text)+12*len(m)); got > most {
			t.Errorf("%d bytes allocated, want at most %d", got, most)
		}
		if err != nil {
			return
		}
		if steps, _ := s.Cost(); steps > baseSteps+8*(len(text)+len(m)) {
			t.Errorf("%d steps for a selector of %d bytes and a message of %d", steps, len(text), len(m))
		}
		s.Match(message(), 0)
	})
}

// BenchmarkGrowth parses and matches at a large size and at ten times that. Time and memory should grow tenfold at most.
func BenchmarkGrowth(b *testing.B) {
	for name, shape := range shapes {
		for _, n := range []int{100, 1000} {
			text, m := shape(n)
			b.Run(fmt.Sprint(name, "/", n), func(b *testing.B) {
				b.ReportAllocs()
				for b.Loop() {
					mustParse(b, text).Match(m, 0)
				}
			})
		}
	}
}

// Match reports whether an encoded message with the given delivery count matches the selector. It
// reads each section that it needs once. A malformed message does not match, nor does one whose
// evaluation exceeds the step budget.
func (s *Selector) Match(message []byte, deliveryCount uint32) bool {
	return s.match(message, deliveryCount, amqp.Opt[int64]{}, math.MaxInt)
}
