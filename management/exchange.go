package management

import (
	"maps"
	"slices"
	"strconv"

	"qdrouter/address"
	"qdrouter/config"
	"qdrouter/router"
)

// Exchanges and bindings have no type column (MG 7.8, 7.9), but a query across types reports their type.

var exchangeColumns = columns[router.Exchange]{
	"name":             func(x *router.Exchange) any { return x.Name },
	"identity":         func(x *router.Exchange) any { return strconv.FormatUint(x.ID, 10) },
	"type":             func(*router.Exchange) any { return longExchange },
	"address":          func(x *router.Exchange) any { return x.Address },
	"phase":            func(x *router.Exchange) any { return int32(x.Phase) },
	"alternateAddress": func(x *router.Exchange) any { return orNull(x.Alternate) },
	"alternatePhase": func(x *router.Exchange) any {
		if x.Alternate == "" {
			return nil
		}
		return int32(x.AlternatePhase)
	},
	"matchMethod":    func(x *router.Exchange) any { return x.Method.String() },
	"bindingCount":   func(x *router.Exchange) any { return x.Bindings },
	"receivedCount":  func(x *router.Exchange) any { return x.Received },
	"droppedCount":   func(x *router.Exchange) any { return x.Dropped },
	"forwardedCount": func(x *router.Exchange) any { return x.Forwarded },
	"divertedCount":  func(x *router.Exchange) any { return x.Diverted },
}

var bindingColumns = columns[router.Binding]{
	"name":           func(b *router.Binding) any { return orNull(b.Name) },
	"identity":       func(b *router.Binding) any { return strconv.FormatUint(b.ID, 10) },
	"type":           func(*router.Binding) any { return longBinding },
	"exchangeName":   func(b *router.Binding) any { return b.Exchange },
	"bindingKey":     func(b *router.Binding) any { return b.Key },
	"nextHopAddress": func(b *router.Binding) any { return b.NextHop },
	"nextHopPhase":   func(b *router.Binding) any { return int32(b.NextHopPhase) },
	"matchedCount":   func(b *router.Binding) any { return b.Matched },
}

func exchangeRows(a *Agent, _ viewer) table {
	return &snapshot[router.Exchange]{a.core.Exchanges(), exchangeColumns}
}

func bindingRows(a *Agent, _ viewer) table {
	return &snapshot[router.Binding]{a.core.Bindings(), bindingColumns}
}

// exchange converts a router.config.exchange entity, including its name.
func exchange(e *config.Entity) router.Exchange {
	method, _ := address.ParseMatchMethod(e.Str("matchMethod")) // the schema allows only valid methods
	return router.Exchange{
		Name:           e.Str("name"),
		Address:        e.Str("address"),
		Phase:          int(e.Int("phase")),
		Alternate:      e.Str("alternateAddress"),
		AlternatePhase: int(e.Int("alternatePhase")),
		Method:         method,
	}
}

// binding converts a router.config.binding entity, including its name. An empty bindingKey becomes "#", which matches every key.
func binding(e *config.Entity) router.Binding {
	b := router.Binding{
		Name:         e.Str("name"),
		Exchange:     e.Str("exchangeName"),
		Key:          e.Str("bindingKey"),
		NextHop:      e.Str("nextHopAddress"),
		NextHopPhase: int(e.Int("nextHopPhase")),
	}
	if b.Key == "" {
		b.Key = "#"
	}
	return b
}

// parseExchangeOrBinding parses the body of a CREATE. Unknown attributes are ignored (MG 4.3). Required attributes may be missing,
// because the router reports those with its own error texts.
func parseExchangeOrBinding(a *Agent, k *entityKind, req *Request) (*config.Entity, error) {
	body, err := req.bodyMap(true)
	if err != nil {
		return nil, err
	}
	if name := req.text("name"); name != "" {
		body["name"] = name
	}
	attrs := map[string]any{}
	all := k.AllAttributes()
	for i := range all {
		attr := &all[i]
		value := body[attr.Name]
		switch {
		case attr.Required && value == nil:
			attrs[attr.Name] = ""
		case attr.Create || attr.Name == "name":
			attrs[attr.Name] = value
		}
	}
	if method := body["matchMethod"]; method != nil && k.Attribute("matchMethod") != nil {
		if k.Attribute("matchMethod").Tag(method) == "" {
			return nil, badRequest("%s", router.ErrMatchMethod)
		}
	}
	delete(attrs, "type")
	return a.normalize(k.EntityType, attrs)
}

func createExchange(a *Agent, k *entityKind, req *Request) (any, error) {
	e, err := parseExchangeOrBinding(a, k, req)
	if err != nil {
		return nil, err
	}
	made, err := a.core.AddExchange(exchange(e))
	if err != nil {
		return nil, badRequest("%s", oneLine(err))
	}
	return columnMap(k, &snapshot[router.Exchange]{[]router.Exchange{made}, exchangeColumns}, 0), nil
}

func createBinding(a *Agent, k *entityKind, req *Request) (any, error) {
	e, err := parseExchangeOrBinding(a, k, req)
	if err != nil {
		return nil, err
	}
	made, err := a.core.AddBinding(binding(e))
	if err != nil {
		return nil, badRequest("%s", oneLine(err))
	}
	return columnMap(k, &snapshot[router.Binding]{[]router.Binding{made}, bindingColumns}, 0), nil
}

// saveBindings saves the bindings of an exchange that is about to be recreated, including those created by request. exchange is its
// identity, not its name. Calling restore adds them again under new identities, and logs any that the new exchange refuses.
func saveBindings(a *Agent, exchange string) (restore func()) {
	var kept []router.Binding
	all := a.core.Exchanges()
	i := slices.IndexFunc(all, func(x router.Exchange) bool { return strconv.FormatUint(x.ID, 10) == exchange })
	if i >= 0 {
		kept = slices.DeleteFunc(a.core.Bindings(), func(b router.Binding) bool { return b.Exchange != all[i].Name })
	}
	shadowed, requested := maps.Clone(a.listedAsConfig), maps.Clone(a.requested.objects)
	return func() {
		bindings := a.kindOf("router.config.binding")
		delete(a.indexes, bindings) // the bindings added below bypass the index, so it must be rebuilt
		for _, b := range kept {
			made, err := a.core.AddBinding(b)
			if err != nil {
				a.errorf("Error performing CREATE of binding %s of exchange %s: %s", b.Key, b.Exchange, oneLine(err))
				continue
			}
			was, is := strconv.FormatUint(b.ID, 10), strconv.FormatUint(made.ID, 10)
			if key, ok := a.fromFile.key[objectID{bindings, was}]; ok {
				a.fromFile.set(sectionID{bindings, key}, is)
			}
			if k := shadowed[was]; k != nil {
				a.listedAsConfig[is] = k
			}
			if o, ok := requested[objectID{bindings, was}]; ok {
				a.requested.objects[objectID{bindings, is}] = o
			}
		}
	}
}
