package address

import (
	"strings"
	"unicode/utf8"
)

// A Name is an address in canonical form: without scheme, host, leading slashes, and trailing dots or slashes (RT E40). Parsing its text
// gives the same Name, so an address means the same at every router and broker that it passes. The zero Name is the empty address.
type Name struct{ text string }

// ErrNotUTF8 refuses an address that is not a valid AMQP string. Stores and management could not keep it apart from other names.
const ErrNotUTF8 = Fault("the address is not valid UTF-8")

// Parse returns the name of an address that a peer has written. With [ErrTooLong] the name is valid too, because an earlier release
// may have stored a queue under it.
func Parse(written string) (Name, error) {
	if !utf8.ValidString(written) {
		return Name{}, ErrNotUTF8
	}
	return NameOf(written), CheckSize(written)
}

// NameOf is [Parse] for text that cannot be refused, such as the name of a stored queue.
func NameOf(text string) Name { return Name{Plain(text)} }

func (n Name) String() string { return n.text }

// IsZero reports whether the name is empty.
func (n Name) IsZero() bool { return n.text == "" }

// Plain returns the text of an address's [Name]. Plain(Plain(s)) is Plain(s).
func Plain(s string) string { return trimFront(strings.TrimRight(trimOrigin(s), separators)) }

// trimFront repeats trimOrigin until nothing is left to strip.
func trimFront(s string) string {
	for rest := trimOrigin(s); len(rest) < len(s); rest = trimOrigin(s) {
		s = rest
	}
	return s
}

// trimOrigin strips one scheme with its host, and one leading slash. If no slash follows the host, the whole text is the address:
// ActiveMQ names its topics topic://news.
func trimOrigin(s string) string {
	if slash := strings.IndexByte(s, '/'); slash > 1 && strings.IndexByte(s[:slash], ':') == slash-1 {
		if rest, found := strings.CutPrefix(s[slash:], "//"); !found {
			s = s[slash+1:]
		} else if _, path, found := strings.Cut(rest, "/"); found {
			s = path
		}
	}
	return strings.TrimPrefix(s, "/")
}
