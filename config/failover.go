package config

import (
	"fmt"
	"regexp"
	"slices"
	"strings"
)

// A FailoverURL is one item of a listener's failoverUrls.
type FailoverURL struct {
	Scheme string // "" when there is none
	Host   string
	Port   string // number or service name
}

// ParseFailoverURLs parses a comma-separated list of [scheme://]host[:port] (CFG L16). All white space is ignored, the port
// defaults to 5672, and the brackets around an IPv6 address are removed.
func ParseFailoverURLs(list string) ([]FailoverURL, error) { return parseURLs(list, "5672") }

func parseURLs(list, defaultPort string) ([]FailoverURL, error) {
	list = strings.Join(strings.Fields(list), "")
	var urls []FailoverURL
	for item := range strings.SplitSeq(strings.TrimSuffix(list, ","), ",") {
		u := FailoverURL{Port: defaultPort}
		scheme, rest, ok := strings.Cut(item, "://")
		if ok {
			u.Scheme = scheme
		} else {
			rest = item
		}
		if inner, bracket := strings.CutPrefix(rest, "["); bracket {
			if u.Host, rest, ok = strings.Cut(inner, "]"); !ok {
				return nil, fmt.Errorf("missing ] in failover item %q", item)
			}
		} else {
			u.Host, rest, ok = strings.Cut(rest, ":")
			if ok {
				rest = ":" + rest
			}
		}
		if u.Host == "" {
			return nil, fmt.Errorf("no network host in failover item %q", item)
		}
		if port, ok := strings.CutPrefix(rest, ":"); ok {
			u.Port = port
		} else if rest != "" {
			return nil, fmt.Errorf("unexpected %q after the address in failover item %q", rest, item)
		}
		urls = append(urls, u)
	}
	return urls, nil
}

// urlCredentials matches user:password@ in an item of a list of AMQP URLs, and captures the text before it.
var urlCredentials = regexp.MustCompile(`((?:^|,)\s*(?:[^,:]*://)?)[^,]*@`)

// dropURLCredentials removes user names and passwords from the AMQP URLs of e and returns a warning for each attribute
// that had some. The router never logs in with them, and it announces these URLs to its clients.
func dropURLCredentials(e *Entity) (warnings []Warning) {
	for _, attr := range []string{"failoverUrls", "alternateUrls", "url"} {
		if urls := e.Str(attr); strings.Contains(urls, "@") {
			e.Attrs[attr] = urlCredentials.ReplaceAllString(urls, "$1")
			warnings = append(warnings, agentWarning(LikelyMistake, "The user name and password in attribute '%s' of entity '%s' are ignored. Remove them from the URL",
				attr, e.Type.ShortName()))
		}
	}
	return warnings
}

func checkFailoverURLs(e *Entity, attr string) []error {
	if e.Str(attr) == "" {
		return nil
	}
	if _, err := ParseFailoverURLs(e.Str(attr)); err != nil {
		return []error{&AttrError{Type: e.Type, Attr: attr, Kind: "CError",
			Msg: "Unable to create " + e.Type.Name + ", bad failover list: " + err.Error()}}
	}
	return nil
}

// webSchemes are the schemes with which AMQP clients name a WebSocket.
var webSchemes = []string{"ws", "wss", "amqpws", "amqpwss", "http", "https"}

var tlsSchemes = []string{"amqps", "wss", "amqpwss", "https"}

// checkAlternateURLs checks the syntax of alternateUrls, and refuses a URL whose transport the connector would not use (CFG L15a).
func checkAlternateURLs(e *Entity) []error {
	urls, _ := parseURLs(e.Str("alternateUrls"), "")
	for _, u := range urls {
		scheme, websocket := strings.ToLower(u.Scheme), e.Str("websocketPath") != ""
		switch {
		case slices.Contains(webSchemes, scheme) && !websocket:
			return []error{attrErrorf(e.Type, "alternateUrls", "%s://%s requires the connector to have a websocketPath", u.Scheme, u.Host)}
		case slices.Contains(tlsSchemes, scheme) && e.Str("sslProfile") == "":
			return []error{attrErrorf(e.Type, "alternateUrls", "%s://%s requires the connector to have an sslProfile", scheme, u.Host)}
		case websocket && strings.Contains(u.Host+u.Port, "/"):
			return []error{attrErrorf(e.Type, "alternateUrls", "alternateUrls cannot have a path: websocketPath applies to all hosts")}
		case websocket && (scheme == "amqp" || scheme == "amqps"):
			return []error{attrErrorf(e.Type, "alternateUrls", "%s://%s is not a WebSocket URL, but websocketPath applies to all hosts", scheme, u.Host)}
		case websocket && u.Port == "": // the default is AMQP's
			return []error{attrErrorf(e.Type, "alternateUrls", "%s in alternateUrls needs a port for WebSocket, such as 443", u.Host)}
		}
	}
	return checkFailoverURLs(e, "alternateUrls")
}
