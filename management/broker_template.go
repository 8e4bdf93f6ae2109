package management

import (
	"slices"

	"qdrouter/amqp"
	"qdrouter/broker"
	"qdrouter/config"
	"qdrouter/internal/queuelink"
)

// addTemplateRoutes advertises a template and creates its link routes, which serve the clients of routers that have no queue
// directory. It does nothing if the template's linkRoute attribute is false.
func (a *Agent) addTemplateRoutes(e *entity) error {
	if !e.config.Bool("linkRoute") {
		return nil
	}
	a.advertiseTemplate(e.config, true)
	return a.addRoutes(e.identity, amqp.Map{{Key: "prefix", Value: e.config.Str("prefix")}, {Key: "containerId", Value: e.config.Str("broker")}})
}

// advertiseTemplate enters a template in the directory if has is set, and withdraws it otherwise. The order of the updates ensures
// that a topic template never appears as one for queues.
func (a *Agent) advertiseTemplate(e *config.Entity, has bool) {
	broker, prefix, topics := e.Str("broker"), e.Str("prefix"), e.Type.Name == "topicTemplate"
	if topics && has {
		a.advertiseTopic(broker, prefix, queuelink.TopicTemplate, true)
	}
	a.directory.AdvertiseTemplate(broker, prefix, has)
	if topics && !has {
		a.advertiseTopic(broker, prefix, queuelink.TopicTemplate, false)
	}
}

// addRoutes creates a link route in each direction with the attributes in route, owned by the entity with the given identity. After
// an error, neither exists.
func (a *Agent) addRoutes(identity string, route amqp.Map) error {
	for _, direction := range []string{"in", "out"} {
		made, err := a.createInternal("router.config.linkRoute", identity+"/"+direction, append(slices.Clone(route), amqp.MapEntry{Key: "direction", Value: direction}))
		if err != nil {
			a.deleteRoutes(identity)
			return err
		}
		a.ownedRoutes[identity] = append(a.ownedRoutes[identity], made)
	}
	return nil
}

// deleteRoutes deletes the link routes that addRoutes created for the entity with the given identity.
func (a *Agent) deleteRoutes(identity string) {
	for _, made := range a.ownedRoutes[identity] {
		a.deleteInternal("router.config.linkRoute", made)
	}
	delete(a.ownedRoutes, identity)
}

// createTemplate validates a queue or topic template, calls addTemplateRoutes, and adds the template to its broker. After an error,
// nothing has changed.
func createTemplate(a *Agent, e *entity) error {
	name := e.config.Str("broker")
	owner, err := a.brokerSection(name)
	if err != nil {
		return err
	}
	for other := range a.entities.list.All() {
		if err := config.CheckTemplatePrefix(e.config, other.config); err != nil {
			return badRequest("%s", oneLine(err))
		}
	}
	t, err := templateOf(e.config, owner)
	if err != nil {
		return err
	}
	if err := a.server.Broker(name).CheckSettings(&t.Definition); err != nil {
		return badRequest("%s", oneLine(err))
	}
	if err := a.addTemplateRoutes(e); err != nil {
		a.withdrawTemplate(e)
		return err
	}
	a.server.Broker(name).AddTemplate(t)
	return nil
}

// withdrawTemplate withdraws a template from the directory, unless another template of its broker has the same record.
func (a *Agent) withdrawTemplate(e *entity) {
	prefix := queuelink.TemplatePrefix(e.config.Str("prefix"))
	for other := range a.entities.list.All() {
		c := other.config
		if other != e && c.Type == e.config.Type && c.Bool("linkRoute") && c.Str("broker") == e.config.Str("broker") &&
			queuelink.TemplatePrefix(c.Str("prefix")) == prefix {
			return
		}
	}
	a.advertiseTemplate(e.config, false)
}

// deleteTemplate deletes a template's link routes, withdraws it from the directory, and reconfigures its broker without it.
func deleteTemplate(a *Agent, e *entity) error {
	a.deleteRoutes(e.identity)
	a.withdrawTemplate(e)
	return a.reconfigureBroker(e.config.Str("broker"), e)
}

// templateOf converts the template section e to a broker.Template. owner is the section of its broker. Invalid settings are a bad
// request.
func templateOf(e, owner *config.Entity) (broker.Template, error) {
	d, err := config.QueueDefinition(e, owner)
	if err != nil {
		return broker.Template{}, badRequest("%s '%s': %s", e.Type.Name, e.Str("prefix"), oneLine(err))
	}
	return broker.Template{Prefix: e.Str("prefix"), Definition: *d, MaxQueues: int(max(e.Int("maxQueues"), e.Int("maxTopics"))), Unlisted: !e.Bool("linkRoute")}, nil
}
