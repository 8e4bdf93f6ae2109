package ordered

import (
	"maps"
	"math/rand/v2"
	"slices"
	"strconv"
	"strings"
	"testing"
)

func TestSetAgreesWithASortedScan(t *testing.T) {
	random := rand.New(rand.NewPCG(1, 2))
	var m Set[Pair]
	plain := map[string]Pair{}
	for step := range 60_000 {
		key, growing := strconv.Itoa(random.IntN(2000)), step/20_000 != 1
		if growing && random.IntN(4) > 0 {
			plain[key] = Pair{key, strconv.Itoa(step)}
			m.Add(plain[key])
		} else {
			m.Delete(key)
			delete(plain, key)
		}
		if step%200 > 0 {
			continue
		}
		prefix := key[:random.IntN(len(key)+1)]
		var want []Pair
		for _, key := range slices.Sorted(maps.Keys(plain)) {
			if strings.HasPrefix(key, prefix) {
				want = append(want, plain[key])
			}
		}
		if got := slices.Collect(m.WithPrefix(prefix)); !slices.Equal(got, want) {
			t.Fatalf("step %d, prefix %q: got %v, want %v", step, prefix, got, want)
		}
	}
}
