package management

import (
	"slices"

	"qdrouter/amqp"
	"qdrouter/broker"
	"qdrouter/config"
	"qdrouter/internal/base/safetext"
	"qdrouter/internal/directory"
	"qdrouter/internal/queuelink"
	"qdrouter/management/internal/sections"
)

// addTemplateRoutes creates a template's link routes, which serve the clients of routers that have no queue directory. It keeps those of
// an earlier version of the template, and does nothing if its linkRoute attribute is false.
func (a *Agent) addTemplateRoutes(e *entity) error {
	if !e.config.Bool("linkRoute") || a.ownedRoutes[e.identity] != nil {
		return nil
	}
	broker, key := e.config.Str("broker"), templateKey(e.config)
	if list := a.listOf(broker); !list.fromTemplate[key] { // so that this router's clients wait for updateLists, and do not take the routes
		list.fromTemplate[key] = true
		a.directory.ListName(broker, key, &directory.Entry{Role: directory.Standby, Topic: e.kind.Name == "topicTemplate"})
	}
	return a.addRoutes(e.identity, amqp.Map{{Key: "prefix", Value: e.config.Str("prefix")}, {Key: "containerId", Value: broker}})
}

// deleteUnusedTemplateRoutes deletes the link routes of the deleted templates, unless they were created again.
func (a *Agent) deleteUnusedTemplateRoutes() {
	for _, identity := range a.deletedTemplates {
		if e := a.entity(identity); e == nil || !e.config.Bool("linkRoute") {
			a.deleteRoutes(identity)
		}
	}
	a.deletedTemplates = nil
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

// createTemplate validates a queue or topic template, calls addTemplateRoutes, and adds the template to its broker. updateLists completes
// that, or undoes it after an error.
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
	a.listOf(name).outdated = true
	if err := a.addTemplateRoutes(e); err != nil {
		return err
	}
	a.server.Broker(name).AddTemplate(t)
	a.warnOfKeptSettings(name, e.config)
	return nil
}

// templatesOf returns the templates of a broker.
func (a *Agent) templatesOf(name string) *queuelink.Templates[*config.Entity] {
	templates := new(queuelink.Templates[*config.Entity])
	for e := range a.entities.list.All() {
		if e.config.IsTemplate() && e.config.Str("broker") == name {
			templates.Set(e.config.Str("prefix"), e.config)
		}
	}
	return templates
}

// warnOfKeptSettings names the topics of a broker's subscription sections that a template has created with other settings. Those subscriptions
// keep them in existence, so they never get the new ones. created, if not nil, is a new template, and the only one to look at.
func (a *Agent) warnOfKeptSettings(name string, created *config.Entity) {
	subscriptions := a.currentConfig.Of("subscription")
	if len(subscriptions) == 0 {
		return
	}
	templates := a.templatesOf(name)
	if created != nil {
		templates.Set(created.Str("prefix"), created)
	}
	seen := map[string]bool{}
	for _, e := range subscriptions {
		topic := e.Str("topic")
		template, covered := templates.Match(topic)
		if !covered || e.Str("broker") != name || (created != nil && template != created) || seen[topic] {
			continue
		}
		seen[topic] = true
		q, exists := a.server.Broker(name).Queue(topic)
		d, err := config.QueueDefinition(template, a.entity("broker/"+name).config)
		if err != nil || !exists || q.Definition.Waypoint { // with a waypoint, a section or request has declared it
			continue
		}
		d.Name, d.Waypoint = topic, false
		if difference := sections.Difference(sectionHost{a}, &q.Definition, d); difference != "" {
			a.warningf("The topic %s/%s and its subscriptions keep other settings than the topicTemplate %s: %s. To change them, run %s with the new settings",
				name, topic, template.Str("prefix"), difference, safetext.NewCommand("qdmanage", "update", "--type", "topic").Option("--name", topic))
		}
	}
}

// deleteTemplate leaves the removal of a template to updateLists, because a reload may create it again with other settings.
func deleteTemplate(a *Agent, e *entity) error {
	a.deletedTemplates = append(a.deletedTemplates, e.identity)
	a.listOf(e.config.Str("broker")).outdated = true
	return nil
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
