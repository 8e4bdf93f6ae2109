package proof

import (
	"crypto/md5"
	"crypto/rand"
	"crypto/subtle"
	"errors"
	"fmt"
	"slices"
	"strings"

	"qdrouter/amqp/sasl"
)

// DigestMD5 is the name of the mechanism of RFC 2831. It is obsolete (RFC 6331) and is supported for compatibility with 1.19. It
// provides authentication only, without a security layer (SEC 4.4).
const DigestMD5 = "DIGEST-MD5"

// digestService is the service in the digest-uri (SEC 4.4).
const digestService = "amqp"

// OfferDigestMD5 admits the clients that prove that they know their password in accounts.
func OfferDigestMD5(realm string, accounts Accounts[string]) sasl.Choice {
	return sasl.Choice{Name: DigestMD5, New: func() sasl.Mechanism {
		return &digestServer{accounts: accounts, realm: realm}
	}}
}

type digestServer struct {
	accounts Accounts[string]
	realm    string
	nonce    string // "" before the challenge
	proven   bool
	user     string
}

// Step sends the challenge, takes the digest, and proves in turn that we know the password
// (RFC 2831 §2.1).
func (m *digestServer) Step(response []byte) ([]byte, bool, error) {
	switch {
	case m.proven:
		return nil, true, nil
	case m.nonce == "":
		if len(response) > 0 { // subsequent authentication (RFC 2831 §2.2) is not supported, so send a new challenge
			response = nil
		}
		m.nonce = rand.Text()
		return fmt.Appendf(nil, `realm=%s,nonce="%s",qop="auth",charset=utf-8,algorithm=md5-sess`, quoted(m.realm), m.nonce), false, nil
	}
	d, err := parseDirectives(string(response))
	if err != nil {
		return nil, false, errMalformed
	}
	m.user = d["username"]
	service, host, _ := strings.Cut(d["digest-uri"], "/")
	if m.user == "" || d["cnonce"] == "" || host == "" || !strings.EqualFold(service, digestService) ||
		d["nonce"] != m.nonce || d["nc"] != "00000001" || d["realm"] != m.realm || d["qop"] != "" && d["qop"] != "auth" {
		return nil, false, errMalformed
	}
	password, err := m.accounts.Find(m.user)
	if err != nil {
		return nil, false, err
	}
	if subtle.ConstantTimeCompare([]byte(digest(d, password, "AUTHENTICATE")), []byte(d["response"])) != 1 {
		return nil, false, m.accounts.Wrong(m.user)
	}
	m.proven = true
	return []byte("rspauth=" + digest(d, password, "")), false, nil
}

func (m *digestServer) User() string { return m.user }

// digest is the response-value of RFC 2831 §2.1.2.1 for the directives of a client's response.
func digest(d map[string]string, password, method string) string {
	text := func(s string) string { return s }
	if d["charset"] != "" {
		text = latin1
	}
	secret := md5.Sum([]byte(text(d["username"]) + ":" + text(d["realm"]) + ":" + text(password)))
	a1 := string(secret[:]) + ":" + d["nonce"] + ":" + d["cnonce"]
	if d["authzid"] != "" {
		a1 += ":" + d["authzid"]
	}
	return hash(strings.Join([]string{hash(a1), d["nonce"], d["nc"], d["cnonce"], "auth", hash(method + ":" + d["digest-uri"])}, ":"))
}

func hash(s string) string { return fmt.Sprintf("%x", md5.Sum([]byte(s))) }

// latin1 converts s to ISO 8859-1 if possible, so that the hash matches that of clients without UTF-8 (RFC 2831 §2.1.2.1).
func latin1(s string) string {
	b := make([]byte, 0, len(s))
	for _, r := range s {
		if r > 0xff {
			return s
		}
		b = append(b, byte(r))
	}
	return string(b)
}

// quoted writes a quoted-string.
func quoted(s string) string {
	return `"` + strings.NewReplacer(`\`, `\\`, `"`, `\"`).Replace(s) + `"`
}

// parseDirectives reads name=value or name="value", separated by commas. A repeated name is an error, because it is unknown which
// value the peer hashed. Only realm may repeat, and the first is used.
func parseDirectives(s string) (map[string]string, error) {
	d := map[string]string{}
	for {
		s = strings.TrimLeft(s, ", \t\r\n")
		if s == "" {
			return d, nil
		}
		name, rest, ok := strings.Cut(s, "=")
		name = strings.ToLower(strings.TrimSpace(name))
		first, twice := d[name]
		if !ok || twice && name != "realm" {
			return nil, errMalformed
		}
		if !strings.HasPrefix(rest, `"`) {
			value, _, _ := strings.Cut(rest, ",")
			d[name], s = strings.TrimSpace(value), rest[len(value):]
			if twice {
				d[name] = first
			}
			continue
		}
		var value []byte
		i := 1
		for ; i < len(rest) && rest[i] != '"'; i++ {
			if rest[i] == '\\' && i+1 < len(rest) {
				i++
			}
			value = append(value, rest[i])
		}
		if i == len(rest) {
			return nil, errMalformed
		}
		d[name], s = string(value), strings.TrimLeft(rest[i+1:], " \t\r\n")
		if twice {
			d[name] = first
		}
		if s != "" && s[0] != ',' {
			return nil, errMalformed
		}
	}
}

// DigestMD5Client is the client's half; host is the server's.
func DigestMD5Client(user, password, host string) sasl.ClientMechanism {
	return &digestClient{user: user, password: password, host: host}
}

type digestClient struct {
	user, password, host string
	want                 string // the server's proof; "" before the challenge
	proven               bool
}

func (*digestClient) Name() string { return DigestMD5 }

func (*digestClient) Initial() []byte { return nil } // the server speaks first

func (c *digestClient) Respond(challenge []byte) ([]byte, error) {
	if c.want != "" {
		return []byte{}, c.Finish(challenge)
	}
	server, err := parseDirectives(string(challenge))
	if err != nil || server["nonce"] == "" {
		return nil, errors.New("malformed challenge")
	}
	if qop, given := server["qop"]; given && !slices.Contains(strings.FieldsFunc(qop, func(r rune) bool { return r == ',' || r == ' ' }), "auth") {
		return nil, errors.New("the server insists on a security layer")
	}
	d := map[string]string{
		"username": c.user, "realm": server["realm"], "nonce": server["nonce"], "cnonce": rand.Text(), "nc": "00000001",
		"digest-uri": digestService + "/" + c.host, "charset": server["charset"],
	}
	c.want = "rspauth=" + digest(d, c.password, "")
	answer := fmt.Sprintf(`username=%s,realm=%s,nonce=%s,cnonce="%s",nc=%s,qop=auth,digest-uri=%s,response=%s`,
		quoted(d["username"]), quoted(d["realm"]), quoted(d["nonce"]), d["cnonce"], d["nc"], quoted(d["digest-uri"]),
		digest(d, c.password, "AUTHENTICATE"))
	if d["charset"] != "" {
		answer += ",charset=utf-8"
	}
	return []byte(answer), nil
}

// Finish demands the server's own proof, which came as a challenge or comes with the outcome.
func (c *digestClient) Finish(additional []byte) error {
	if c.want != "" && subtle.ConstantTimeCompare(additional, []byte(c.want)) == 1 {
		c.proven = true
	}
	if !c.proven {
		return errors.New("the server has not proven that it knows the password")
	}
	return nil
}
