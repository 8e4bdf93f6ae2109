package config

import (
	"fmt"
	"strings"
)

// listSeparators holds the separator of each string attribute whose value is a list of items.
var listSeparators = map[string]string{
	"saslMechanisms": " ", "protocols": " ", "issuerAliases": " ", "ciphers": ":", "audience": ",",
	"members": ",", "failoverUrls": ",", "alternateUrls": ",", "messageLoggingComponents": ",", "enable": ",", "aliases": ",", "bridgeRouter": ",",
	"from": ",", attrRouters: ",", "managers": ", ", "allowedOrigins": ",",
	attrForEach: ",", "hubs": ",", "hubKey": ",", "addresses": ",", "key": ",", "sends": ",", "receives": ",",
}

// toText converts the value of a string attribute. If the attribute is a list of items, it also accepts a YAML or JSON list, and
// commas in place of spaces.
func (a *Attribute) toText(value any) (text, msg string) {
	separator, isList := listSeparators[a.Name]
	items, given := value.([]any)
	switch {
	case !isList || !given:
		text, msg = toString(value)
	case len(items) == 0: // an empty text means the default, which for mechanisms and protocols is all of them
		return "", "Invalid value: the list is empty; omit the attribute to get its default"
	default:
		texts := make([]string, len(items))
		for i, item := range items {
			if texts[i], msg = toString(item); msg != "" || strings.TrimSpace(texts[i]) == "" {
				return "", fmt.Sprintf("Invalid value: item %d of the list is empty or is not text", i+1)
			}
		}
		text = strings.Join(texts, separator)
	}
	if words := strings.Fields(strings.ReplaceAll(text, ",", " ")); separator == " " && strings.Contains(text, ",") && len(words) > 0 {
		text = strings.Join(words, " ")
	}
	return text, msg
}
