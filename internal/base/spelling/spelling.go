// Package spelling finds the name that a user meant, for the "did you mean" of an error.
package spelling

import "strings"

// Closest returns the name that is most similar to s, or "" if none is close.
func Closest(s string, names []string) string { return Within(len(s)/3+1, s, names) }

// Within returns the name that is most similar to s, or "" if each differs from s by more than
// maxEdits edits. Letter case is ignored.
func Within(maxEdits int, s string, names []string) string {
	best, bestDistance := "", maxEdits+1
	for _, name := range names {
		if len(s)-len(name) >= bestDistance { // the distance is at least this, and is slow to compute for a huge s
			continue
		}
		if d := editDistance(strings.ToLower(s), strings.ToLower(name), false); d < bestDistance {
			best, bestDistance = name, d
		}
	}
	return best
}

// Contains reports whether a part of s differs from word by at most maxEdits edits.
func Contains(maxEdits int, s, word string) bool { return editDistance(s, word, true) <= maxEdits }

// editDistance returns the number of byte insertions, deletions, replacements and adjacent swaps that
// turn a into b. With anyPart, it returns the lowest such number for a part of a.
func editDistance(a, b string, anyPart bool) int {
	before, last, row := make([]int, len(b)+1), make([]int, len(b)+1), make([]int, len(b)+1)
	for j := range last {
		last[j] = j
	}
	best := len(b)
	for i := 1; i <= len(a); i++ {
		if row[0] = i; anyPart {
			row[0] = 0
		}
		for j := 1; j <= len(b); j++ {
			same := 1
			if a[i-1] == b[j-1] {
				same = 0
			}
			row[j] = min(last[j]+1, row[j-1]+1, last[j-1]+same)
			if i > 1 && j > 1 && a[i-1] == b[j-2] && a[i-2] == b[j-1] {
				row[j] = min(row[j], before[j-2]+1)
			}
		}
		before, last, row = last, row, before
		best = min(best, last[len(b)])
	}
	if anyPart {
		return best
	}
	return last[len(b)]
}
