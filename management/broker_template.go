package management

import (
	"slices"

	"qdrouter/amqp"
	"qdrouter/broker"
	"qdrouter/config"
)

// addTemplateRoutes advertises a template. Its link routes serve the clients of routers that have no queue directory.
func (a *Agent) addTemplateRoutes(e *entity) error {
	if !e.config.Bool("linkRoute") {
		return nil
	}
	a.directory.AdvertiseTemplate(e.config.Str("broker"), e.config.Str("prefix"), true)
	return a.addRoutes(e.identity, amqp.Map{{Key: "prefix", Value: e.config.Str("prefix")}, {Key: "containerId", Value: e.config.Str("broker")}})
}

// addRoutes creates a link route in each direction, owned by the entity with the given identity.
func (a *Agent) addRoutes(identity string, route amqp.Map) error {
	for _, direction := range []string{"in", "out"} {
		made, err := a.createInternal("router.config.linkRoute", identity+"/"+direction, append(slices.Clone(route), amqp.MapEntry{Key: "direction", Value: direction}))
		if err != nil {
			return err
		}
		a.ownedRoutes[identity] = append(a.ownedRoutes[identity], made)
	}
	return nil
}

func (a *Agent) deleteRoutes(identity string) {
	for _, made := range a.ownedRoutes[identity] {
		a.deleteInternal("router.config.linkRoute", made)
	}
	delete(a.ownedRoutes, identity)
}

func createTemplate(a *Agent, e *entity) error {
	name := e.config.Str("broker")
	owner, err := a.brokerSection(name)
	if err != nil {
		return err
	}
	t, err := templateOf(e.config, owner)
	if err != nil {
		return err
	}
	if err := a.server.Broker(name).CheckSettings(&t.Definition); err != nil {
		return badRequest("%s", oneLine(err))
	}
	a.server.Broker(name).AddTemplate(t)
	return a.addTemplateRoutes(e)
}

func deleteTemplate(a *Agent, e *entity) error {
	a.deleteRoutes(e.identity)
	a.directory.AdvertiseTemplate(e.config.Str("broker"), e.config.Str("prefix"), false)
	return a.reconfigureBroker(e.config.Str("broker"), e)
}

func templateOf(e, owner *config.Entity) (broker.Template, error) {
	d, err := config.QueueDefinition(e, owner)
	if err != nil {
		return broker.Template{}, badRequest("queueTemplate '%s': %s", e.Str("prefix"), oneLine(err))
	}
	return broker.Template{Prefix: e.Str("prefix"), Definition: *d, MaxQueues: int(e.Int("maxQueues")), Unlisted: !e.Bool("linkRoute")}, nil
}
