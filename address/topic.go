package address

import (
	"bytes"
	"slices"
	"sync"
)

// MatchMethod is how an exchange reads subjects and binding keys (RT X1).
type MatchMethod uint8

// The methods. With MatchAMQP, tokens are split at '.'; '*' matches one token and '#' any number. With MatchMQTT, tokens are split
// at '/'; '+' matches one token and '#', which must be the last token, any number.
const (
	MatchAMQP MatchMethod = iota
	MatchMQTT
)

var matchMethods = [...]struct {
	name      string
	separator byte
	one       string
}{{"amqp", '.', "*"}, {"mqtt", '/', "+"}}

// AnyTokens matches any number of tokens, with both methods.
const AnyTokens = "#"

func (m MatchMethod) String() string { return matchMethods[m].name }

// ParseMatchMethod returns the method that has this name in the configuration.
func ParseMatchMethod(s string) (MatchMethod, bool) {
	for i, m := range matchMethods {
		if m.name == s {
			return MatchMethod(i), true
		}
	}
	return 0, false
}

// nextToken splits off the first token of text. A trailing separator is ignored, and two adjacent separators enclose an empty
// token. more is false if no token is left.
func nextToken(text []byte, separator byte) (token, rest []byte, more bool) {
	if len(text) == 0 {
		return nil, nil, false
	}
	if i := bytes.IndexByte(text, separator); i >= 0 {
		return text[:i], text[i+1:], true
	}
	return text, nil, true
}

func (m MatchMethod) trim(text []byte) []byte {
	for len(text) > 0 && text[0] == matchMethods[m].separator {
		text = text[1:]
	}
	return text
}

// tokens splits a binding key.
func (m MatchMethod) tokens(key string) (list []string) {
	rest := m.trim([]byte(key))
	for {
		var token []byte
		var more bool
		if token, rest, more = nextToken(rest, matchMethods[m].separator); !more {
			return list
		}
		list = append(list, string(token))
	}
}

// Valid reports whether key is a valid binding key: it has at least one token, and with MatchMQTT '#' is only the last.
func (m MatchMethod) Valid(key string) bool {
	tokens := m.tokens(key)
	if len(tokens) == 0 {
		return false
	}
	return m != MatchMQTT || !slices.Contains(tokens[:len(tokens)-1], AnyTokens)
}

// Topics finds all binding keys that match a subject. It is built once and then only read. The values are small integers chosen by
// the caller.
//
// A search passes over the subject once and tracks the set of nodes that the tokens so far can reach. Its cost is therefore at most
// tokens times nodes, whatever the keys are.
type Topics struct {
	method MatchMethod
	nodes  []topicNode // 0 is the root
}

type topicNode struct {
	exact  map[string]int32
	one    int32 // the child for the single-token wildcard; 0 = none
	any    int32 // the child for '#'; 0 = none
	loops  bool  // this node is such a '#' child
	values []int32
}

// NewTopics returns an empty set of binding keys.
func NewTopics(method MatchMethod) *Topics {
	return &Topics{method: method, nodes: make([]topicNode, 1)}
}

// Add records a value for a binding key.
func (t *Topics) Add(key string, value int32) {
	at := int32(0)
	for _, token := range t.method.tokens(key) {
		n := &t.nodes[at]
		var next int32
		switch token {
		case matchMethods[t.method].one:
			next = n.one
		case AnyTokens:
			if n.loops {
				continue // "#.#" is "#"
			}
			next = n.any
		default:
			next = n.exact[token]
		}
		if next == 0 {
			next = int32(len(t.nodes))
			switch token {
			case matchMethods[t.method].one:
				n.one = next
			case AnyTokens:
				n.any = next
			default:
				if n.exact == nil {
					n.exact = make(map[string]int32)
				}
				n.exact[token] = next
			}
			t.nodes = append(t.nodes, topicNode{loops: token == AnyTokens})
		}
		at = next
	}
	n := &t.nodes[at]
	n.values = append(n.values, value)
}

// topicSearch is the reusable state of a search.
type topicSearch struct {
	now, next []int32
	seen      []uint32 // for each node, the last step that added it to next
	step      uint32
}

var topicSearches = sync.Pool{New: func() any { return new(topicSearch) }}

// Match appends to found the values of all keys that match a subject, each once.
func (t *Topics) Match(subject []byte, found []int32) []int32 {
	s := topicSearches.Get().(*topicSearch)
	if len(s.seen) < len(t.nodes) {
		s.seen, s.step = make([]uint32, len(t.nodes)), 0
	}
	s.nextStep()
	s.addNode(t, 0)
	rest := t.method.trim(subject)
	for {
		s.now, s.next = s.next, s.now[:0]
		var token []byte
		var more bool
		if token, rest, more = nextToken(rest, matchMethods[t.method].separator); !more {
			break
		}
		s.nextStep()
		for _, i := range s.now {
			n := &t.nodes[i]
			if n.loops {
				s.addNode(t, i)
			}
			if next, ok := n.exact[string(token)]; ok {
				s.addNode(t, next)
			}
			if n.one != 0 {
				s.addNode(t, n.one)
			}
		}
	}
	for _, i := range s.now {
		found = append(found, t.nodes[i].values...)
	}
	topicSearches.Put(s)
	return found
}

func (s *topicSearch) nextStep() {
	s.step++
	if s.step == 0 {
		clear(s.seen)
		s.step = 1
	}
}

// addNode adds a node to the next set, together with its '#' child, which can match zero tokens.
func (s *topicSearch) addNode(t *Topics, i int32) {
	if s.seen[i] == s.step {
		return
	}
	s.seen[i] = s.step
	s.next = append(s.next, i)
	if next := t.nodes[i].any; next != 0 {
		s.addNode(t, next)
	}
}
