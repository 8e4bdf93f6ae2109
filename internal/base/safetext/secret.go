package safetext

import (
	"net/netip"
	"net/url"
	"regexp"
	"strings"
	"unicode"

	"qdrouter/internal/base/spelling"
)

// Mask is shown in place of a secret.
const Mask = "*******"

// RedactURL masks the password and the query of a value that is meant to be a URL. A query often has an API key.
func RedactURL(url string) string {
	url = RedactPassword(url)
	if before, query, _ := strings.Cut(url, "?"); query != "" {
		return before + "?" + Mask
	}
	return url
}

// RedactPassword is RedactURL for the password alone. The value may be malformed or lack a scheme, so everything between the
// colon after the user name and the last @ counts as the password, unless the value is only a path.
func RedactPassword(url string) string {
	at := strings.LastIndexByte(url, '@')
	start := strings.IndexByte(url, ':')
	if start >= 0 && strings.HasPrefix(url[start:], "://") {
		start += len("://")
	} else {
		start = 0
	}
	if at < start || (strings.HasPrefix(url, "/") && !strings.HasPrefix(url, "//")) {
		return url
	}
	user, _, hasPassword := strings.Cut(url[start:at], ":")
	if !hasPassword {
		return url
	}
	return url[:start] + user + ":" + Mask + url[at:]
}

// RedactURLs masks the password of every scheme://user:password@host in free text.
func RedactURLs(text string) string {
	if !strings.Contains(text, "@") {
		return text
	}
	parts := strings.Split(text, "://")
	for i := 1; i < len(parts); i++ {
		if start, end, ok := findPassword(parts[i]); ok {
			parts[i] = parts[i][:start] + Mask + parts[i][end:]
		}
	}
	return strings.Join(parts, "://")
}

// webToken matches a JSON Web Token, or the start of one: its first two parts are encoded JSON objects.
var webToken = regexp.MustCompile(`eyJ[\w-]{10,}\.eyJ[\w-]*(\.[\w-]*)?`)

// Redact masks the passwords of URLs and the JSON Web Tokens in free text.
func Redact(text string) string { return RedactTokens(RedactURLs(text)) }

// RedactTokens masks every JSON Web Token in free text, such as one that a client has sent as its user name.
func RedactTokens(text string) string {
	if !strings.Contains(text, ".eyJ") {
		return text
	}
	return webToken.ReplaceAllLiteralString(text, Mask)
}

// IsProtectedURL reports whether the network cannot read or change an HTTP request to u: it uses TLS, or stays on loopback.
func IsProtectedURL(u *url.URL) bool {
	ip, _ := netip.ParseAddr(u.Hostname())
	return (u.Scheme == "https" && u.Hostname() != "") || (u.Scheme == "http" && (u.Hostname() == "localhost" || ip.IsLoopback()))
}

// findPassword locates the password in the text that follows a URL's scheme.
func findPassword(s string) (start, end int, ok bool) {
	if i := strings.IndexFunc(s, unicode.IsSpace); i >= 0 {
		s = s[:i]
	}
	user, rest, _ := strings.Cut(s, ":")
	password, host, ok := strings.Cut(rest, "@")
	port, _, hasPath := strings.Cut(password, "/")
	if !ok || strings.ContainsAny(user, "/[") || (hasPath && port != "" && strings.Trim(port, "0123456789") == "") {
		return 0, 0, false // no @, or it is in the path
	}
	host, _, _ = strings.Cut(host, "/")
	start = len(user) + len(":")
	return start, start + len(password) + 1 + strings.LastIndexByte(host, '@'), true
}

// maxName is the length of the longest text that IsSecretName considers to be a name.
const maxName = 64

// secretName matches the names of credentials other than "password", in lower case.
var secretName = regexp.MustCompile(`(pass|pwd|pw|passphrase|secret|token|authorization)$`)

// IsSecretName reports whether a property with this name probably holds a credential. It tolerates
// a misspelt "password", because a frame is traced before its request is refused. A caller
// that knows the valid names must also mask the values of all others.
func IsSecretName(name string) bool {
	if len(name) > maxName || name == "passwordFile" {
		return false
	}
	name = strings.ToLower(name)
	return spelling.Contains(2, name, "password") || secretName.MatchString(name)
}

// IsURLName reports whether an attribute with this name holds a URL or a list of URLs.
func IsURLName(name string) bool {
	name = strings.ToLower(name)
	return name == "endpoint" || name == "proxy" || name == "failoverlist" || name == "websocketpath" ||
		strings.HasSuffix(name, "url") || strings.HasSuffix(name, "urls")
}
