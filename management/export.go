package management

import (
	"fmt"
	"path/filepath"
	"slices"

	"qdrouter/amqp"
	"qdrouter/config"
)

// This file answers GET-CONFIGURATION, which lists the defined entities as sections (MG 4.14).

const opGetConfiguration = "GET-CONFIGURATION"

// exportPageBytes is the size at which a page ends. It lets a slow link carry a page within the
// cursorTimeout.
const exportPageBytes = 128 << 10

// exportCursors is the type under which the cursors of exports are kept.
var exportCursors = &entityKind{EntityType: &config.EntityType{Name: opGetConfiguration}}

// An export is the snapshot behind the pages of one listing.
type export struct {
	snapshot[definedEntity]
	serial     uint64 // equal serials mean equal listings
	notes      []string
	oneBroker  bool // sections need not name their broker, which may have no section itself
	expandsEnv bool

	inlinesPolicyDir bool // the listing has the vhosts of policyDir, so it must lack that attribute
}

// getConfiguration returns the page that starts at the property offset. With the property unsaved, it
// lists only what neither the file nor a store has.
func getConfiguration(a *Agent, req *Request) (any, error) {
	offset, _, err := req.integer("offset")
	if err != nil {
		return nil, err
	}
	x, _ := a.cursors.resume(req, exportCursors, a.now()).(*export)
	if x == nil {
		if a.reloading {
			return nil, &statusError{statusUnavailable, "Router " + a.routerID + " is reloading its configuration: try again"}
		}
		a.mu.unwatch()
		unsaved, _ := req.Properties.Get("unsaved")
		x = a.newExport(isYes(fromAMQP(unsaved)))
	}
	p := &page{from: int(min(max(offset, 0), int64(x.Len()))), total: x.Len()}
	list := amqp.List{}
	var encoded []byte
	for p.to = p.from; p.to < p.total && len(encoded) < exportPageBytes; p.to++ {
		item := x.item(&x.rows[p.to])
		list, encoded = append(list, item), amqp.AppendValue(encoded, item)
	}
	a.cursors.update(req, exportCursors, p, x, a.now())
	return amqp.Map{
		{Key: "router", Value: a.routerID}, {Key: "serial", Value: int64(x.serial)}, {Key: "total", Value: int64(p.total)},
		{Key: "expandEnv", Value: x.expandsEnv}, {Key: "notes", Value: stringList(x.notes)}, {Key: "sections", Value: list},
	}, nil
}

func (a *Agent) newExport(onlyUnsaved bool) *export {
	x := &export{serial: a.changes.Load(), oneBroker: len(a.entities.brokers) == 1, expandsEnv: a.currentConfig.Options.LookupEnv != nil}
	a.visitDefined(onlyUnsaved, func(d definedEntity) { x.rows = append(x.rows, d) })
	for _, e := range a.brokers() {
		if b := a.server.Broker(e.Str("name")); b != nil && b.Where() != nil {
			x.notes = append(x.notes, fmt.Sprintf("This export lacks what requests have changed at the broker %s: %s", e.Str("name"), oneLine(b.Where())))
		}
	}
	if !onlyUnsaved {
		x.resolvePolicyDir(a.currentConfig.Policy().Str("policyDir"))
	}
	return x
}

// resolvePolicyDir keeps either policyDir or its vhosts, because a file with both would define them
// twice. It keeps the vhosts only if a request has changed or deleted one.
func (x *export) resolvePolicyDir(dir string) {
	isInDir := func(d definedEntity) bool {
		return dir != "" && d.kind.Name == "vhost" && d.section != nil &&
			config.FormatOf(d.section.File) == config.FormatJSON && filepath.Dir(d.section.File) == filepath.Clean(dir)
	}
	x.inlinesPolicyDir = slices.ContainsFunc(x.rows, func(d definedEntity) bool { return isInDir(d) && d.state != saved })
	if x.inlinesPolicyDir {
		x.notes = append(x.notes, "Requests have changed the vhosts of "+dir+", so this export has those vhosts instead of policyDir")
	} else {
		x.rows = slices.DeleteFunc(x.rows, isInDir)
	}
}

// item returns one element of the list sections.
func (x *export) item(d *definedEntity) amqp.Map {
	item := amqp.Map{{Key: "type", Value: d.kind.ShortName()}, {Key: "state", Value: string(d.state)}}
	if d.state != saved && d.section != nil {
		item = append(item, amqp.Map{{Key: "label", Value: d.label()}, {Key: "place", Value: fmt.Sprintf("%s:%d", d.section.File, d.section.Line)}}...)
		if d.section.IsShared() {
			item = append(item, amqp.MapEntry{Key: "shared", Value: true})
		}
	}
	if d.settings == nil {
		return item
	}
	settings := d.settings()
	attributes, omitted := x.attributesOf(settings)
	item = append(item, amqp.MapEntry{Key: "attributes", Value: attributes})
	var unexpanded []string
	for name := range settings.Given {
		if settings.Unexpanded(name) != nil {
			unexpanded = append(unexpanded, name)
		}
	}
	if len(unexpanded) > 0 {
		item = append(item, amqp.MapEntry{Key: "unexpanded", Value: stringList(unexpanded)})
	}
	if len(omitted) > 0 {
		item = append(item, amqp.MapEntry{Key: "omitted", Value: stringList(omitted)})
	}
	return item
}
