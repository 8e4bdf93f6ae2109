package management

import (
	"strconv"

	"qdrouter/amqp"
	"qdrouter/config"
)

// columnMap returns a row of a core type as a map with every column, including null ones (MG 4.1).
func columnMap(k *entityKind, rows table, row int) amqp.Map {
	names := coreColumns(k.EntityType)
	m := make(amqp.Map, len(names))
	for i, name := range names {
		m[i] = amqp.MapEntry{Key: name, Value: rows.Value(row, name)}
	}
	return m
}

// selectorKey returns the property by which a request selects its entity: "identity" or "name". If the request has both, identity
// wins (MG 4.0). With neither it is a bad request.
func selectorKey(req *Request) (key string, err error) {
	for _, key := range []string{"identity", "name"} {
		if req.has(key) {
			return key, nil
		}
	}
	return "", badRequest("No name or identity provided")
}

// findCoreRow returns a table and the row in it of the core entity that a request names. The error is Not Found if there is none,
// or that of selectorKey.
func findCoreRow(a *Agent, k *entityKind, req *Request) (rows table, row int, err error) {
	key, err := selectorKey(req)
	if err != nil {
		return nil, 0, err
	}
	rows = a.candidateRows(k, req.viewer(), key, req.text(key))
	row, ok := findRow(rows, key, req.text(key))
	if !ok {
		return nil, 0, notFound("Not Found")
	}
	return rows, row, nil
}

// coreRead answers READ of a core type.
func coreRead(a *Agent, k *entityKind, req *Request) (any, error) {
	rows, row, err := findCoreRow(a, k, req)
	if err != nil {
		return nil, err
	}
	return columnMap(k, rows, row), nil
}

// findCoreIdentity is like findCoreRow, but returns only the identity and so can use the index.
func findCoreIdentity(a *Agent, k *entityKind, req *Request) (identity string, err error) {
	if !k.hasObjects() {
		rows, row, err := findCoreRow(a, k, req)
		if err != nil {
			return "", err
		}
		return scalarText(rows.Value(row, "identity")), nil
	}
	key, err := selectorKey(req)
	if err != nil {
		return "", err
	}
	identities := a.indexOf(k).lookup(key, req.text(key))
	if len(identities) == 0 {
		return "", notFound("Not Found")
	}
	return identities[0], nil
}

// coreDelete returns the DELETE operation of a core type, which finds the entity, calls remove with its identity, and updates the
// index.
func coreDelete(remove func(a *Agent, req *Request, id uint64) error) coreOp {
	return func(a *Agent, k *entityKind, req *Request) (any, error) {
		identity, err := findCoreIdentity(a, k, req)
		if err != nil {
			return nil, err
		}
		id, err := strconv.ParseUint(identity, 10, 64)
		if err != nil {
			return nil, err
		}
		if err := remove(a, req, id); err != nil {
			return nil, coreError(err)
		}
		if !req.internal {
			a.touchObject(k, identity)
		}
		a.indexDeleted(k, identity)
		return nil, nil
	}
}

// coreCreate wraps the CREATE operation of a core type so that it updates the index.
func coreCreate(create coreOp) coreOp {
	return func(a *Agent, k *entityKind, req *Request) (any, error) {
		if reply := a.repeatsObject(k, req); reply != nil {
			return reply, nil
		}
		made, err := create(a, k, req)
		if err == nil {
			a.indexCreated(k, made.(amqp.Map))
			a.recordObject(k, req, made.(amqp.Map))
		}
		return made, err
	}
}

// coreColumns lists the columns of a core type, in wire order.
func coreColumns(t *config.EntityType) []string {
	names := make([]string, len(t.Columns))
	for i, c := range t.Columns {
		names[i] = c.Name
	}
	return names
}
