package manage

import (
	"slices"
	"strings"

	"qdrouter/config"
	"qdrouter/management/client"
)

// longType expands the short name of an entity type (MG 12.3). An empty name, or one with a dot, is returned unchanged.
func longType(name string) string {
	switch {
	case name == "" || strings.Contains(name, "."):
		return name
	case name == "link" || name == "node":
		return config.Prefix + ".router." + name
	case config.TypeByName("router.config."+name) != nil:
		return config.Prefix + ".router.config." + name
	}
	return config.Prefix + "." + name
}

// parseAttributes parses arguments of the form ATTR=VALUE or ATTR (MG 12.4). The entity type, if given, determines which attributes
// are integers.
func parseAttributes(args []string, typeName string) (client.Map, error) {
	attributes := client.Map{}
	for _, arg := range args {
		name, text, ok := strings.Cut(arg, "=")
		var value any // null, which removes the attribute
		if ok {
			var err error
			if value, err = parseAttributeValue(name, text, typeName); err != nil {
				return nil, err
			}
		}
		attributes = attributes.With(name, value)
	}
	return attributes, nil
}

// isArgumentAmongAttributes reports whether the CREATE or UPDATE of a type takes a boolean argument among its attributes:
// force (QUEUE 2.6) or ifEmpty (MG 9.3).
func isArgumentAmongAttributes(t *config.EntityType, name string) bool {
	holdsMessages := t.Name == "queue" || t.Name == "topic"
	return (name == "ifEmpty" && holdsMessages) || (name == "force" && (holdsMessages || slices.Contains([]string{"subscription", "queueTemplate", "topicTemplate"}, t.Name)))
}

func parseAttributeValue(name, text, typeName string) (any, error) {
	switch text {
	case "true":
		return true, nil
	case "false":
		return false, nil
	}
	if typeName == "" {
		return text, nil
	}
	entityType := config.TypeByName(typeName)
	if entityType == nil {
		return nil, client.Failf("ValidationError", "No such entity type '%s'", typeName)
	}
	attribute := entityType.Lookup(name)
	if attribute == nil && isArgumentAmongAttributes(entityType, name) {
		return text, nil
	}
	if attribute == nil {
		return nil, unknownAttribute(name, entityType.LongName)
	}
	if attribute.Type != config.Integer {
		return text, nil
	}
	n, msg := attribute.ParseInteger(text)
	if msg != "" && attribute.Fractional { // the router parses it
		return text, nil
	}
	if msg != "" {
		return nil, client.Failf("ValueError", "%s", msg)
	}
	return n, nil
}

// coerceBooleans converts yes, no, on, off, true and false to booleans, as 1.19 does for UPDATE (MG 12.4).
func coerceBooleans(attributes client.Map) client.Map {
	for i, e := range attributes {
		switch e.Value {
		case "yes", "true", "on":
			attributes[i].Value = true
		case "no", "false", "off":
			attributes[i].Value = false
		}
	}
	return attributes
}

// jsonOrText parses the value of --body or --properties as JSON. Invalid JSON without quotes, braces or brackets is taken as plain
// text.
func jsonOrText(text string) (any, error) {
	v, err := client.ParseJSON([]byte(text))
	if err == nil {
		return v, nil
	}
	if !strings.ContainsAny(text, `"{}[]`) {
		return text, nil
	}
	return nil, client.Failf("ValueError", "Invalid JSON '%s': %w", text, err)
}
