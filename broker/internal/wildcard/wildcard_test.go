package wildcard

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"qdrouter/address"
)

func TestIndexAgreesWithAddressPatterns(t *testing.T) {
	random := rand.New(rand.NewPCG(1, 2))
	text := func(most int, words ...string) string {
		var chosen []string
		for range 1 + random.IntN(most) {
			chosen = append(chosen, words[random.IntN(len(words))])
		}
		return strings.Join(chosen, []string{".", "/"}[random.IntN(2)])
	}
	var x Index[string]
	removers, matched := map[string]func(){}, 0
	for range 2000 {
		if p := text(5, "a", "b", "c", "*", "#"); removers[p] == nil {
			removers[p] = x.Add(address.Pattern(p), p)
		} else {
			removers[p]()
			delete(removers, p)
		}
		if random.IntN(10) > 0 {
			continue
		}
		name := text([]int{6, maxWords}[random.IntN(2)], "a", "b", "d", "*", "#")
		var want []string
		for p := range removers {
			var one address.Patterns[bool]
			one.Add(address.Pattern(p), true)
			if _, ok := one.Match(name); ok {
				want = append(want, p)
			}
		}
		got, tested := x.Find(nil, name)
		if count := x.Count(name); count != tested {
			t.Fatalf("%d patterns are counted for %q, want the %d that are tested", count, name, tested)
		}
		slices.Sort(got)
		slices.Sort(want)
		if matched += len(want); !slices.Equal(got, want) {
			t.Fatalf("%q matches %q, want %q", name, got, want)
		}
	}
	for _, remove := range removers {
		remove()
	}
	if matched == 0 || len(x.words) > 0 {
		t.Errorf("there were %d matches, and %d words are left; want some and none", matched, len(x.words))
	}
}

func TestOnlyPatternsWithAWordOfTheNameAreTested(t *testing.T) {
	var x Index[int]
	for i := range 5000 {
		x.Add(address.Pattern(fmt.Sprintf("events.#.d%d.*", i)), i)
	}
	if got, tested := x.Find(nil, "events.eu.d77.status"); !slices.Equal(got, []int{77}) || tested > 2 {
		t.Errorf("got %v after %d tests, want 77 after at most 2", got, tested)
	}
}
