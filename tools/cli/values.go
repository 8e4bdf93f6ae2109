package cli

import (
	"math"
	"strconv"
	"strings"
	"time"

	"qdrouter/config"
)

// Seconds is a flag value that is a duration: a number of seconds, or a text such as 500ms or 2m.
type Seconds float64

// Set implements pflag.Value.
func (s *Seconds) Set(text string) error {
	if d, msg := config.ParseDuration(text); msg == "" {
		*s = Seconds(d.Seconds())
		return nil
	}
	v, err := strconv.ParseFloat(strings.TrimSpace(text), 64)
	if err == nil && math.IsNaN(v) {
		return strconv.ErrRange
	}
	*s = Seconds(v)
	return err
}

// String implements pflag.Value.
func (s *Seconds) String() string { return strconv.FormatFloat(float64(*s), 'g', -1, 64) }

// Type returns the name of the value's type for error messages.
func (s *Seconds) Type() string { return "float" }

// Duration converts s, capping values that would overflow a time.Duration, including infinity.
func (s *Seconds) Duration() time.Duration {
	const longest = 1e9
	return time.Duration(min(float64(*s), longest) * float64(time.Second))
}

// A Number is a flag value that is a decimal integer.
type Number int

// Set implements pflag.Value.
func (n *Number) Set(text string) error {
	v, err := strconv.Atoi(strings.TrimSpace(text))
	*n = Number(v)
	return err
}

// String implements pflag.Value.
func (n *Number) String() string { return strconv.Itoa(int(*n)) }

// Type returns the name of the value's type for error messages.
func (n *Number) Type() string { return "int" }
