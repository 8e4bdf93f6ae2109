package address

import (
	"fmt"
	"slices"
	"strings"
)

// The limits of a name or pattern (RT E40a).
const (
	MaxBytes = 4096
	MaxWords = 128

	// MaxStoredBytes is the longest name under which an earlier release can have served a queue.
	MaxStoredBytes = 64 << 10

	// MaxCost bounds the sum of [Pattern.Cost] over the patterns of one peer that are matched together.
	MaxCost = 1 << 15
)

// The errors for a text that is past a limit.
var (
	ErrTooLong   = Fault(fmt.Sprintf("a name or pattern may have at most %d bytes and %d words", MaxBytes, MaxWords))
	ErrTooCostly = Fault(fmt.Sprintf("the patterns may cost at most %d together: each word from the first wildcard on costs 1, or %d if it follows a '#'",
		MaxCost, MaxWords))
)

// CheckSize returns [ErrTooLong] or nil.
func CheckSize(text string) error {
	if len(text) > MaxBytes || hasTooManyWords(text) {
		return ErrTooLong
	}
	return nil
}

func hasTooManyWords(text string) bool {
	if len(text) <= 2*MaxWords {
		return false
	}
	rest := strings.TrimLeft(text, separators)
	for range MaxWords {
		_, rest = cutToken(rest)
	}
	return rest != ""
}

// Cost bounds the steps that the pattern adds to a match in [Patterns]. It is 0 for a name or a plain prefix.
func (p Pattern) Cost() (cost int) {
	tokens := p.normalTokens()
	if n := len(tokens); n > 0 && tokens[n-1] == "#" {
		tokens = tokens[:n-1]
	}
	if i := slices.Index(tokens, "#"); i >= 0 {
		tokens, cost = tokens[:i+1], (len(tokens)-i-1)*MaxWords
	}
	if i := slices.IndexFunc(tokens, isWildcard); i >= 0 {
		cost += len(tokens) - i
	}
	return cost
}

func isWildcard(token string) bool { return token == "*" || token == "#" }
