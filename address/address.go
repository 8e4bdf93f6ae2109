package address

import "strings"

// Class says what kind of address a key is for. It is the first letter of the key (RT E41).
type Class byte

// The classes.
const (
	Mobile      Class = 'M'
	Local       Class = 'L'
	Router      Class = 'R'
	Topological Class = 'T'
	Area        Class = 'A'
	Edge        Class = 'H'

	// Link routes: a prefix or a pattern, for incoming or outgoing links.
	PrefixIn   Class = 'C'
	PrefixOut  Class = 'D'
	PatternIn  Class = 'E'
	PatternOut Class = 'F'
)

// A Key names one entry of the address table, as management shows it: the class letter, a phase digit for mobile addresses, then
// the address (RT E41).
type Key string

// Class returns the kind of address that the key is for.
func (k Key) Class() Class { return Class(k[0]) }

// Text returns the address without class and phase, which is the text that patterns match.
func (k Key) Text() string {
	if k.Class() == Mobile {
		return string(k[2:])
	}
	return string(k[1:])
}

// ProgramName returns the address that applications use for a key of a router's address table. ok is false for the addresses of
// management tools and for temporary addresses.
func ProgramName(key string) (name string, ok bool) {
	if len(key) < 3 || Key(key).Class() != Mobile || key[2] == '$' || strings.HasPrefix(key[2:], "_$") {
		return "", false
	}
	return key[2:], true
}

// LinkRoute reports whether keys of the class are those of link routes.
func (c Class) LinkRoute() bool { return PrefixIn <= c && c <= PatternOut }

// Synced reports whether routers advertise their consumers of the address to each other (IR 2.17).
func (k Key) Synced() bool {
	if len(k) < 2 || (!k.Class().LinkRoute() && k.Class() != Mobile && k.Class() != Edge) {
		return false
	}
	return k.Class() != Mobile || len(k) > 2
}

// RouteKey returns the key of a link route, for the links of senders (in) or of receivers. A pattern whose only wildcard is a
// trailing "#" is a prefix (RT E41, IR 4).
func RouteKey(in bool, p Pattern) Key {
	prefix, pattern := PrefixIn, PatternIn
	if !in {
		prefix, pattern = PrefixOut, PatternOut
	}
	text, open := strings.CutSuffix(string(p), "#")
	if below := strings.TrimRight(text, separators); open && below != text && !strings.ContainsAny(text, "*#") {
		return NewKey(prefix, below)
	}
	return NewKey(pattern, string(p))
}

// Route returns the direction and pattern of a link route's key. ok is false for any other key.
func (k Key) Route() (in bool, p Pattern, ok bool) {
	if len(k) < 2 || !k.Class().LinkRoute() {
		return false, "", false
	}
	c, text := k.Class(), Pattern(k[1:])
	if c == PrefixIn || c == PrefixOut {
		text += "/#"
	}
	return c == PrefixIn || c == PatternIn, text, true
}

// NewKey returns the key of an address of any class but mobile.
func NewKey(class Class, text string) Key {
	return Key([]byte{byte(class)}) + Key(text)
}

// MobileKey returns the key of a mobile address. phase is its digit, or FallbackPhase.
func MobileKey(phase byte, text string) Key {
	return Key([]byte{byte(Mobile), phase}) + Key(text)
}

// FallbackPhase replaces the phase digit in the key of a fallback entry. On the wire it is 22, its distance from '0' (RT F17).
const FallbackPhase = 'F'

// Beyond is the key under which an edge router files all addresses of other routers. It reaches them through its interior router
// (IR 4.4).
const Beyond Key = "L_edge"

// Home identifies the local router, relative to which addresses are resolved.
type Home struct {
	ID   string
	Area string
	Edge bool // the router is an edge router
}

// Own returns the network-wide address of a name that is local to this router.
func (h *Home) Own(name string) string {
	if h.Edge {
		return "amqp:/_edge/" + h.ID + "/" + name
	}
	return "amqp:/_topo/" + h.Area + "/" + h.ID + "/" + name
}

// Key returns the key of an address as a client wrote it. ok is false if the address is empty or incomplete.
func (h *Home) Key(written string, phase byte) (key Key, ok bool) {
	return h.KeyOf(NameOf(written), phase)
}

// KeyOf is [Home.Key] for an address that has been parsed.
func (h *Home) KeyOf(name Name, phase byte) (key Key, ok bool) {
	a := name.text
	if a == "" {
		return "", false
	}
	if a[0] != '_' {
		return MobileKey(phase, a), true
	}
	if rest, found := strings.CutPrefix(a, "_local/"); found {
		return NewKey(Local, rest), rest != ""
	}
	if rest, found := strings.CutPrefix(a, "_topo/"); found {
		area, rest, _ := strings.Cut(rest, "/")
		node, rest, _ := strings.Cut(rest, "/")
		switch {
		case area != h.Area && area != "all":
			if h.Edge {
				return Beyond, true
			}
			return NewKey(Area, area), area != ""
		case node == h.ID:
			return NewKey(Local, rest), rest != ""
		case h.Edge:
			return Beyond, true
		case node == "all":
			return NewKey(Topological, rest), rest != ""
		}
		return NewKey(Router, node), node != ""
	}
	if rest, found := strings.CutPrefix(a, "_edge/"); found {
		node, rest, _ := strings.Cut(rest, "/")
		switch {
		case node == h.ID:
			return NewKey(Local, rest), rest != ""
		case h.Edge:
			return Beyond, true
		}
		return NewKey(Edge, node), node != ""
	}
	return MobileKey(phase, a), true
}
