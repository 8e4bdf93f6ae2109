package management

import (
	"maps"
	"regexp"
	"slices"

	"qdrouter/amqp"
	"qdrouter/broker/queue"
	"qdrouter/config"
	"qdrouter/internal/base/safetext"
)

// This file chooses the attributes of an exported section.

// urlLogin matches the user and password of a URL, with the scheme before them. A password may
// contain any character.
var urlLogin = regexp.MustCompile(`(?s)^([\w+.-]+://)?.*@`)

// attributesOf returns the attributes that define e, with its name first, and describes the secrets
// that it has left out.
func (x *export) attributesOf(e *config.Entity) (attributes amqp.Map, omitted []string) {
	attributes = amqp.Map{}
	for _, attribute := range slices.Concat([]config.Attribute{{Name: "name"}}, e.Type.Attributes) {
		name, value := attribute.Name, e.Attrs[attribute.Name]
		isWanted := e.IsGiven(name)
		if name == "broker" && e.HasBroker() {
			isWanted = !x.oneBroker
		}
		text, _ := value.(string)
		_, isRepeated := attributes.Get(name)
		switch {
		case !isWanted, isRepeated, value == nil, value == "" && attribute.Default == "", name == "policyDir" && x.inlinesPolicyDir:
			continue
		case attribute.Hidden, name == "proxyUsername" && text != "": // a file must have both parts of a proxy's login, or neither
			omitted = append(omitted, name)
			continue
		case safetext.IsURLName(name) && hasLogin(text):
			omitted = append(omitted, "the login in "+name)
			value = urlLogin.ReplaceAllString(text, "$1")
		}
		attributes = append(attributes, amqp.MapEntry{Key: name, Value: toAMQP(value)})
	}
	return attributes, omitted
}

// bareLogin matches a URL whose login has no password, and may be a token.
var bareLogin = regexp.MustCompile(`^[\w+.-]+://[^/?#]*@`)

func hasLogin(url string) bool { return safetext.RedactURL(url) != url || bareLogin.MatchString(url) }

// sectionOfDefinition returns the shortest section of type t that defines d at the broker with the
// section owner. A store does not record which attributes were given.
func sectionOfDefinition(t *config.EntityType, d *queue.Definition, owner *config.Entity) *config.Entity {
	attrs := map[string]any{}
	switch t.Name {
	case "queue":
		e := config.QueueEntity(d, owner)
		for name := range e.Given {
			attrs[name] = e.Attrs[name]
		}
	case "topic":
		attrs = config.TopicAttributes(d, owner)
	default:
		for _, attribute := range t.Attributes {
			if attribute.Create && attribute.Name != "topic" { // a subscription's name includes its topic
				attrs[attribute.Name] = sectionHost{}.Value(d, attribute.Name)
			}
		}
	}
	attrs["name"], attrs["broker"] = d.Name, owner.Str("name")
	e, _, _ := config.Normalize(t, attrs)
	implied := map[string]any{"durable": true, "maxCount": int64(0), "maxSize": owner.Int("defaultQueueLimit")}
	maps.DeleteFunc(e.Given, func(name string, _ int) bool {
		return e.Attrs[name] == implied[name] || e.Attrs[name] == t.Attribute(name).Default
	})
	return e
}
