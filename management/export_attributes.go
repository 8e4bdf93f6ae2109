package management

import (
	"maps"
	"regexp"
	"slices"
	"strings"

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
		case safetext.IsURLName(name):
			if hasLogin(text) {
				omitted, text = append(omitted, "the login in "+name), urlLogin.ReplaceAllString(text, "$1")
			}
			var query string
			if value, query, _ = strings.Cut(text, "?"); query != "" {
				omitted = append(omitted, "the query in "+name)
			}
		case e.Unexpanded(name) != nil:
			value = e.Unexpanded(name)
		}
		attributes = append(attributes, amqp.MapEntry{Key: name, Value: toAMQP(value)})
	}
	return attributes, omitted
}

// bareLogin matches a URL whose login has no password, and may be a token.
var bareLogin = regexp.MustCompile(`^[\w+.-]+://[^/?#]*@`)

func hasLogin(url string) bool {
	return safetext.RedactPassword(url) != url || bareLogin.MatchString(url)
}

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
