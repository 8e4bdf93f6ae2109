package router

import (
	"fmt"
	"strings"
	"testing"

	"qdrouter/address"
)

// BenchmarkLinearCostliestName measures an attach and a detach, for which other users wait, with the longest name and as many patterns as a
// tenant may have. Each pattern fails at its last word.
func BenchmarkLinearCostliestName(b *testing.B) {
	word := strings.Repeat("a", address.MaxBytes/address.MaxWords-1) + "."
	for kind, tail := range map[string]string{
		"short": "#.", "hashes": strings.Repeat("#."+word, 10), "hash-and-words": "#." + strings.Repeat(word, 10), "stars": strings.Repeat(word, 22),
	} {
		b.Run(kind, func(b *testing.B) {
			var configs []AddressConfig
			for i, cost := 0, 0; i < 1000; i++ {
				pattern := strings.NewReplacer("0", word, "1", "*.").Replace(fmt.Sprintf("%010b", i)) + tail + "z"
				if cost += address.Pattern(pattern).Cost(); cost <= address.MaxCost {
					configs = append(configs, AddressConfig{Pattern: pattern, Distribution: Balanced})
				}
			}
			p := newRig(b, nil, configs...).peer(nil)
			for b.Loop() {
				p.receiver(strings.Repeat(word, address.MaxWords), 0).close()
			}
		})
	}
}
