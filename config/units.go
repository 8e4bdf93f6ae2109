package config

import (
	"fmt"
	"math/big"
	"regexp"
	"strings"
	"time"
)

// A Unit is the time that 1 stands for in an integer attribute. Such an attribute also accepts a duration such as 30s.
type Unit time.Duration

// The units.
const (
	milliseconds = Unit(time.Millisecond)
	seconds      = Unit(time.Second)
)

// String returns the name of the unit in the plural.
func (u Unit) String() string {
	if u == milliseconds {
		return "milliseconds"
	}
	return "seconds"
}

// ParseInteger parses the text of an integer attribute: a number, or a size or duration if the attribute is one. On failure, msg
// is the reason.
func (a *Attribute) ParseInteger(text string) (n int64, msg string) {
	n, msg = ParseInt(text)
	if msg == "" || (!a.Amount && a.Unit == 0) {
		return n, msg
	}
	n, why := a.parseQuantity(text)
	if why != "" && a.dispatchErrors && !numberWithSuffix.MatchString(text) {
		return 0, msg
	}
	return n, why
}

// numberWithSuffix matches an attempt at a size or a duration.
var numberWithSuffix = regexp.MustCompile(`^\s*[+-]?\.?\d.*\pL\s*$`)

func (a *Attribute) parseQuantity(text string) (n int64, msg string) {
	if a.Amount {
		return parseSize(text)
	}
	d, msg := ParseDuration(text)
	if msg == "" && d%time.Duration(a.Unit) != 0 {
		return 0, fmt.Sprintf("'%s' is not a whole number of %s", text, a.Unit)
	}
	return int64(d / time.Duration(a.Unit)), msg
}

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

// decimal matches a number. Its digits are bounded, because a management request may supply it.
const decimal = `(\d{1,30}(?:\.\d{1,30})?|\.\d{1,30})`

var sizeForm = regexp.MustCompile(`^([+-]?)` + decimal + ` *(?:([kmgt])i?)?b?$`)

// parseSize parses a number of bytes with an optional suffix. M, MB, Mi and MiB all mean 2^20 bytes, as M always has. A
// fraction of a byte is dropped, unless that leaves 0, which usually means "no limit".
func parseSize(s string) (n int64, msg string) {
	if m := sizeForm.FindStringSubmatch(strings.ToLower(strings.TrimSpace(s))); m != nil {
		unit := int64(1)
		if m[3] != "" {
			unit <<= 10 * (strings.Index("kmgt", m[3]) + 1)
		}
		size := scale(m[1]+m[2], unit)
		whole := new(big.Int).Quo(size.Num(), size.Denom())
		if whole.IsInt64() && (size.IsInt() || (unit > 1 && whole.Sign() != 0)) && (unit > 1 || !strings.Contains(m[2], ".")) {
			return whole.Int64(), ""
		}
	}
	return 0, fmt.Sprintf("'%s' is not a size such as 512M or 2G", s)
}

// scale returns the exact product of a decimal number and a unit.
func scale(number string, unit int64) *big.Rat {
	r, _ := new(big.Rat).SetString(number)
	return r.Mul(r, big.NewRat(unit, 1))
}

var durationUnits = map[string]time.Duration{
	"ms": time.Millisecond, "msec": time.Millisecond, "millisecond": time.Millisecond, "milliseconds": time.Millisecond,
	"s": time.Second, "sec": time.Second, "secs": time.Second, "second": time.Second, "seconds": time.Second,
	"m": time.Minute, "min": time.Minute, "mins": time.Minute, "minute": time.Minute, "minutes": time.Minute,
	"h": time.Hour, "hr": time.Hour, "hour": time.Hour, "hours": time.Hour,
	"d": 24 * time.Hour, "day": 24 * time.Hour, "days": 24 * time.Hour,
	"w": 7 * 24 * time.Hour, "week": 7 * 24 * time.Hour, "weeks": 7 * 24 * time.Hour,
}

var durationTerm = regexp.MustCompile(`^` + decimal + ` *([A-Za-z]+) *`)

// ParseDuration parses a duration with units, such as 500ms, 1.5h, 1h30m or 7 days. Each unit must be smaller than the one
// before. On failure, msg is the reason.
func ParseDuration(text string) (d time.Duration, msg string) {
	invalid := fmt.Sprintf("'%s' is not a duration such as 500ms, 30s, 5m, 2h or 7d", text)
	total, previous := new(big.Rat), time.Duration(0)
	for rest := strings.TrimSpace(text); rest != "" || previous == 0; {
		m := durationTerm.FindStringSubmatch(rest)
		if m == nil || m[2] == "M" { // M could mean minutes, months or a million
			return 0, invalid
		}
		unit := durationUnits[strings.ToLower(m[2])]
		if unit == 0 || (previous != 0 && unit >= previous) {
			return 0, invalid
		}
		total.Add(total, scale(m[1], int64(unit)))
		rest, previous = rest[len(m[0]):], unit
	}
	if !total.IsInt() {
		return 0, invalid
	}
	if !total.Num().IsInt64() {
		return 0, fmt.Sprintf("'%s' is too long a duration", text)
	}
	return time.Duration(total.Num().Int64()), ""
}
