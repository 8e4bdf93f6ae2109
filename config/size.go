package config

import (
	"fmt"
	"math"
	"strconv"
	"strings"
)

// minMessageMemory is the lowest allowed messageMemory, in bytes. A single connection can need that much.
const minMessageMemory = 1 << 20

// ParseOctets parses a value of messageMemory into bytes. On failure, msg is the reason.
func ParseOctets(s string) (n int64, msg string) {
	n, msg = parseSize(s)
	if msg == "" && n < minMessageMemory {
		return 0, fmt.Sprintf("%s is below the minimum 1M", s)
	}
	return n, msg
}

// parseSize parses a number of bytes with an optional suffix K, M, G or T.
func parseSize(s string) (n int64, msg string) {
	number, unit := strings.TrimSpace(s), 0
	if i := len(number) - 1; i > 0 {
		if unit = strings.IndexByte("KMGT", number[i]&^0x20) + 1; unit > 0 {
			number = strings.TrimSpace(number[:i])
		}
	}
	n, err := strconv.ParseInt(number, 10, 64)
	if err != nil || n > math.MaxInt64>>(10*unit) {
		return 0, fmt.Sprintf("'%s' is not a size such as 512M or 2G", s)
	}
	return n << (10 * unit), ""
}
