package selector

import (
	"math"
	"slices"

	"qdrouter/internal/base/termindex"
)

const (
	maxSigned   = 4  // identifiers in a signature; with more, too many messages would seem to match
	bitsPerTerm = 8  // most bits that one value sets in a signature
	maxMasks    = 16 // most alternative bit patterns that one selector may look for in a signature

	// maxSignedName is the longest property name, in bytes, whose value a Signer includes in its
	// summary of a message. The Signer keeps a name after its selector is gone, when the name's
	// memory is no longer accounted for.
	maxSignedName = 256
)

// A Signer summarizes a message in 64 bits, a Bloom filter of its values for a few identifiers. A
// queue keeps this signature, so that a selector that requires other values can skip the message
// without reading it again. The zero value has no identifiers.
type Signer struct {
	names  vocabulary
	signed []signedIdentifier // the identifiers that signatures cover, least recently requested first
}

type signedIdentifier struct {
	identifier
	users int // number of selectors whose masks rely on the identifier
}

// Sign returns the signature of a queued message, a 64-bit Bloom filter of its values, and the
// steps that this has taken. The arguments are as for [Selector.MatchQueued].
func (g *Signer) Sign(payload []byte, expires int64) (signature uint64, steps int) {
	var m Message
	var terms [maxSigned]termindex.Term
	for _, t := range g.names.read(terms[:0], &m, payload, 0, expires, math.MaxInt) {
		signature |= maskOf(t)
	}
	return signature, m.steps
}

func maskOf(t termindex.Term) (mask uint64) {
	for i := range bitsPerTerm {
		mask |= 1 << (t >> (6 * i) & 63)
	}
	return mask
}

// Add registers a selector and returns masks by which it can skip messages without reading them.
// The selector can match a message only if the message's signature, the Bloom filter from Sign, has
// all the bits of at least one mask. There are no masks if signatures cannot rule out any message
// for the selector. The masks are valid until release is called.
//
// changed reports that earlier signatures are no longer valid, because they lack an identifier that
// was added. Identifiers are kept after their release, for the next selector of the same form.
func (g *Signer) Add(s *Selector) (masks []uint64, release func(), changed bool) {
	var used []string
	for _, clause := range slices.Backward(s.clauses(s.root)) { // the last clause is usually the most specific
		if clause = distinct(clause); len(clause)*max(len(masks), 1) > maxMasks {
			continue
		}
		usable := true
		for _, e := range clause {
			if name := e.identifier.text; usable && !slices.Contains(used, name) {
				var added bool
				if usable, added = g.use(e.identifier); usable {
					used, changed = append(used, name), changed || added
				}
			}
		}
		if usable {
			masks = withClause(masks, clause)
		}
	}
	return masks, func() {
		for _, name := range used {
			g.signed[g.find(name)].users--
		}
	}, changed
}

// distinct returns the different equalities of a clause. It stops when they are more than maxMasks.
func distinct(clause []equality) (result []equality) {
	for _, e := range clause {
		if len(result) > maxMasks {
			break
		}
		if !slices.Contains(result, e) {
			result = append(result, e)
		}
	}
	return result
}

// withClause returns the masks (bit patterns of which a matching message's signature has one) for a
// condition with the given masks and one more clause.
func withClause(masks []uint64, clause []equality) (result []uint64) {
	if masks == nil {
		masks = []uint64{0}
	}
	for _, m := range masks {
		for _, e := range clause {
			result = append(result, m|maskOf(e.term))
		}
	}
	return result
}

func (g *Signer) find(name string) int {
	return slices.IndexFunc(g.signed, func(s signedIdentifier) bool { return s.text == name })
}

// use counts one more selector that relies on the identifier n. If signatures do not cover n yet,
// use adds it, evicting an unused identifier if necessary, and sets added. ok is false if the name
// is too long or all maxSigned identifiers are in use.
func (g *Signer) use(n *identifier) (ok, added bool) {
	if len(n.text) > maxSignedName {
		return false, false
	}
	s := signedIdentifier{identifier: *n}
	i := g.find(n.text)
	if added = i < 0; !added {
		s = g.signed[i]
	} else if len(g.signed) == maxSigned {
		if i = slices.IndexFunc(g.signed, func(s signedIdentifier) bool { return s.users == 0 }); i < 0 {
			return false, false
		}
		g.names.count(&g.signed[i].identifier, -1)
	}
	if i >= 0 {
		g.signed = slices.Delete(g.signed, i, i+1)
	}
	if added {
		g.names.count(n, 1)
	}
	s.users++
	g.signed = append(g.signed, s)
	return true, added
}
