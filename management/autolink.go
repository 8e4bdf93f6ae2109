package management

import (
	"cmp"
	"strconv"

	"qdrouter/address"
	"qdrouter/config"
	"qdrouter/linkroute"
)

// AutoLinks manages the running autolinks; *linkroute.AutoLinks implements it. Its methods may be called from any goroutine. List
// returns the autolinks with the given identities, or all of them, in creation order.
type AutoLinks interface {
	Add(linkroute.AutoLink) (linkroute.AutoLink, error)
	Delete(id uint64) error
	List(only ...uint64) []linkroute.AutoLink
}

var autoLinkColumns = columns[linkroute.AutoLink]{
	"name":            func(al *linkroute.AutoLink) any { return orNull(al.Name) },
	"identity":        func(al *linkroute.AutoLink) any { return strconv.FormatUint(al.ID, 10) },
	"type":            func(*linkroute.AutoLink) any { return longAutoLink },
	"address":         func(al *linkroute.AutoLink) any { return al.Address },
	"addr":            func(al *linkroute.AutoLink) any { return al.Address },
	"direction":       func(al *linkroute.AutoLink) any { return al.Direction },
	"dir":             func(al *linkroute.AutoLink) any { return al.Direction },
	"phase":           func(al *linkroute.AutoLink) any { return int32(al.Phase) },
	"connection":      func(al *linkroute.AutoLink) any { return orNull(al.Connection) },
	"containerId":     func(al *linkroute.AutoLink) any { return orNull(al.ContainerID) },
	"externalAddress": func(al *linkroute.AutoLink) any { return orNull(al.ExternalAddress) },
	"externalAddr":    func(al *linkroute.AutoLink) any { return orNull(al.ExternalAddress) },
	"linkRef": func(al *linkroute.AutoLink) any {
		if al.Link == 0 {
			return nil
		}
		return strconv.FormatUint(al.Link, 10)
	},
	"operStatus":   func(al *linkroute.AutoLink) any { return al.Status },
	"lastError":    func(al *linkroute.AutoLink) any { return orNull(al.LastError) },
	"fallback":     func(al *linkroute.AutoLink) any { return al.Fallback },
	"capability":   func(al *linkroute.AutoLink) any { return orNull(al.Capability) },
	"durable":      func(al *linkroute.AutoLink) any { return al.Durable },
	"mode":         func(al *linkroute.AutoLink) any { return cmp.Or(al.Mode, "auto") },
	"inDoubt":      func(al *linkroute.AutoLink) any { return cmp.Or(al.InDoubt, "resend") },
	"sharedReason": func(al *linkroute.AutoLink) any { return orNull(al.SharedReason) },
	"privateLinks": func(al *linkroute.AutoLink) any { return uint64(al.PrivateLinks) },
}

func autoLinkRows(a *Agent, _ viewer) table {
	return &snapshot[linkroute.AutoLink]{a.autoLinks.List(), autoLinkColumns}
}

// createAutoLink answers CREATE (MG 7.7): it validates the request, adds the autolink and returns its attributes. The checks of
// 1.19's core come first, with 1.19's error texts.
func createAutoLink(a *Agent, k *entityKind, req *Request) (any, error) {
	body, err := req.bodyMap(true)
	if err != nil {
		return nil, err
	}
	attrs := map[string]any{}
	for _, attr := range k.Attributes { // unknown attributes are ignored (MG 4.3)
		for _, key := range []string{attr.Name, attr.DeprecationName} {
			if value, given := body[key]; given && attr.Create {
				attrs[key] = value
			}
		}
	}
	text := func(name, deprecated string) string {
		if s := scalarText(body[name]); s != "" {
			return s
		}
		return scalarText(body[deprecated])
	}
	direction := text("direction", "dir")
	switch {
	case text("connection", "") != "" && text("containerId", "") != "":
		return nil, badRequest("%s", linkroute.ErrBothSelectors)
	case text("address", "addr") == "" || direction == "":
		return nil, badRequest("%s", linkroute.ErrAddressNeeded)
	case k.Attribute("direction").Tag(direction) == "":
		return nil, badRequest("%s", linkroute.ErrDirection)
	}
	e, err := a.normalize(k.EntityType, attrs)
	if err != nil {
		return nil, err
	}
	wanted, err := autoLink(e)
	if err != nil {
		return nil, err
	}
	wanted.Name = req.text("name")
	if wanted.Name == "" {
		wanted.Name = scalarText(body["name"])
	}
	wanted.Waypoint = req.forQueue
	made, err := a.autoLinks.Add(wanted)
	if err != nil {
		return nil, badRequest("%s", oneLine(err))
	}
	return columnMap(k, &snapshot[linkroute.AutoLink]{[]linkroute.AutoLink{made}, autoLinkColumns}, 0), nil
}

// autoLink converts a router.config.autoLink entity, including its name. Phase is -1 if the entity has none. It returns a *statusError
// if the phase is invalid for the address.
func autoLink(e *config.Entity) (linkroute.AutoLink, error) {
	al := linkroute.AutoLink{
		Name:            e.Str("name"),
		Address:         e.Str("address"),
		Direction:       e.Str("direction"),
		Phase:           -1,
		Connection:      e.Str("connection"),
		ContainerID:     e.Str("containerId"),
		ExternalAddress: e.Str("externalAddress"),
		Capability:      e.Str("capability"),
		Durable:         e.Bool("durable"),
		Transient:       e.Has("durable") && !e.Bool("durable"),
		Mode:            e.Str("mode"),
		InDoubt:         e.Str("inDoubt"),
		Fallback:        e.Bool("fallback"),
	}
	if e.Has("phase") {
		al.Phase = int(e.Int("phase"))
		if err := address.CheckAutoLink(al.Address, al.Phase); err != nil {
			return al, badRequest("%s", err)
		}
	}
	return al, nil
}
