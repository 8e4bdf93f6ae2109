package report

import (
	"errors"
	"strings"

	"qdrouter/config"
	"qdrouter/management/client"
)

// A schemaCache holds, for each release in the network, the entity types that it lacks. A schema is large, so only one router of
// each release is asked for it.
type schemaCache map[string]map[string]bool

// missingTypes returns the entity types of this release that a router does not have. self is the router's own entity. Older routers
// log an error for each query of such a type. GET-TYPES would be cheaper, but lists only the types of Qpid Dispatch 1.19.
func (c schemaCache) missingTypes(p *routerView, self *rows) (map[string]bool, error) {
	release := self.first().text("version") + " " + strings.Join(self.Names, " ") // development builds share a version
	if missing, ok := c[release]; ok {
		return missing, nil
	}
	body, err := p.agent.Get(p.ctx, "GET-SCHEMA", "")
	if _, refused := errors.AsType[*client.StatusError](err); refused {
		return nil, nil // the queries will show what it has
	} else if err != nil {
		return nil, err
	}
	schema, _ := body.(client.Map)
	known, missing := schema.Map("entityTypes"), map[string]bool{}
	for _, t := range config.Types() {
		if _, ok := known.Get(t.ShortName()); t.New && !ok {
			missing[t.ShortName()] = true
		}
	}
	c[release] = missing
	return missing, nil
}
