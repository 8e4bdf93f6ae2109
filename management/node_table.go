package management

import (
	"strings"

	"qdrouter/broker"
)

// A nodeType is an entity type whose entities are nodes of the brokers, with rows of type T.
type nodeType[T any] struct {
	kinds   broker.Kinds
	columns columns[T]
	read    func(a *Agent, broker string, nodes broker.List) []T // one row for each node
}

// rows is entityKind.rows.
func (n nodeType[T]) rows(a *Agent, from viewer) table {
	t := &nodeTable[T]{nodeType: n, agent: a}
	for _, e := range a.brokersFor(from) {
		name := e.Str("name")
		nodes := a.server.Broker(name).List(n.kinds, from.space)
		t.parts = append(t.parts, nodePart[T]{name, nodes, make([][]T, (nodes.Len()+nodeBlock-1)/nodeBlock)})
	}
	return t
}

// find returns the entities whose name or identity, as selected by attribute, equals text.
func (n nodeType[T]) find(a *Agent, from viewer, attribute, text string) (found []T) {
	for _, e := range a.brokersFor(from) {
		at, name, ok := e.Str("name"), text, true
		if attribute == "identity" {
			name, ok = strings.CutPrefix(text, at+"/")
		}
		if ok {
			found = append(found, n.read(a, at, a.server.Broker(at).ListOne(n.kinds, name))...)
		}
	}
	return found
}

// selected is entityKind.selected.
func (n nodeType[T]) selected(a *Agent, from viewer, attribute, text string) table {
	return &snapshot[T]{n.find(a, from, attribute, text), n.columns}
}

// findOne returns the entity that a request selects. A name must be unique across the brokers.
func (n nodeType[T]) findOne(a *Agent, k *entityKind, req *Request) (*T, error) {
	key, err := selectorKey(req)
	if err != nil {
		return nil, err
	}
	found := n.find(a, req.viewer(), key, req.text(key))
	return n.onlyOne(found, k.Name, req.text(key))
}

// onlyOne returns the entity that find has found for a text, or an error if there are none or several.
func (n nodeType[T]) onlyOne(found []T, typeName, text string) (*T, error) {
	switch len(found) {
	case 0:
		return nil, notFound("There is no %s '%s'", typeName, text)
	case 1:
		return &found[0], nil
	}
	identities := make([]string, len(found))
	for i := range found {
		identities[i] = scalarText(n.columns["identity"](&found[i]))
	}
	return nil, errSeveralBrokers(typeName, text, identities)
}

// readOne answers READ.
func (n nodeType[T]) readOne(a *Agent, k *entityKind, req *Request) (any, error) {
	row, err := n.findOne(a, k, req)
	if err != nil {
		return nil, err
	}
	return columnMap(k, &snapshot[T]{[]T{*row}, n.columns}, 0), nil
}

// nodeBlock is how many rows a nodeTable reads at a time.
const nodeBlock = 64

// A nodeTable has a fixed set of entities, and reads each from its broker when it is first used. A page thus costs only its own rows. The
// first use of a row needs the agent's lock.
type nodeTable[T any] struct {
	nodeType[T]
	agent *Agent
	parts []nodePart[T]
}

// A nodePart has the rows of one broker.
type nodePart[T any] struct {
	broker string
	nodes  broker.List
	blocks [][]T // nil = not read yet
}

func (t *nodeTable[T]) Len() (n int) {
	for i := range t.parts {
		n += t.parts[i].nodes.Len()
	}
	return n
}

func (t *nodeTable[T]) row(i int) *T {
	at := 0
	for ; i >= t.parts[at].nodes.Len(); at++ {
		i -= t.parts[at].nodes.Len()
	}
	p, first := &t.parts[at], i-i%nodeBlock
	block := &p.blocks[i/nodeBlock]
	if *block == nil {
		*block = t.read(t.agent, p.broker, p.nodes.Slice(first, min(first+nodeBlock, p.nodes.Len())))
	}
	return &(*block)[i-first]
}

func (t *nodeTable[T]) Value(i int, attribute string) any { return t.Column(attribute)(i) }

func (t *nodeTable[T]) Column(attribute string) func(i int) any {
	get := t.columns[attribute]
	if get == nil {
		return func(int) any { return nil }
	}
	return func(i int) any { return get(t.row(i)) }
}

// load reads a range of rows.
func (t *nodeTable[T]) load(from, to int) {
	for i := from; i < to; i++ {
		t.row(i)
	}
}
