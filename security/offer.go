package security

import (
	"crypto/tls"
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"time"

	"qdrouter/amqp/sasl"
	"qdrouter/amqp/sasl/proof"
	"qdrouter/internal/bearer"
)

// supportedMechanisms lists the SASL mechanisms of this version, strongest first (CFG M4).
var supportedMechanisms = slices.Concat([]string{sasl.External}, passwordMechanisms, []string{sasl.Anonymous})

// passwordMechanisms lists the mechanisms that need a password.
var passwordMechanisms = append(scramNames(), proof.DigestMD5, sasl.Plain)

func scramNames() []string {
	var names []string
	for _, m := range proof.SCRAMs {
		names = append(names, m.Name)
	}
	return names
}

// TakesPassword reports whether name is a supported mechanism that needs a user name and a password.
func TakesPassword(name string) bool { return slices.Contains(passwordMechanisms, name) }

func isSupported(name string) bool { return slices.Contains(supportedMechanisms, name) }

// tokenMechanisms lists the mechanisms that need a token. They are supported only where one is configured.
var tokenMechanisms = []string{bearer.OAuthBearer, bearer.XOAuth2}

func takesToken(name string) bool { return slices.Contains(tokenMechanisms, name) }

// offerOrder has the token mechanisms after PLAIN, so that a client with a password does not choose one.
var offerOrder = slices.Insert(slices.Clone(supportedMechanisms), len(supportedMechanisms)-1, tokenMechanisms...)

// ListenerSettings are the attributes of a listener that control authentication and encryption.
type ListenerSettings struct {
	SASLMechanisms    string // separated by spaces; empty for all
	AuthenticatePeer  bool
	LoginIsImplied    bool // AuthenticatePeer is set although the section does not say so
	RequireEncryption bool
	RequireSSL        bool
	SSLProfile        string
	SASLPlugin        string
	TokenIssuer       string
	HTTP              bool
}

func (l ListenerSettings) supports(name string) bool {
	return isSupported(name) || (l.TokenIssuer != "" && takesToken(name))
}

// TLS returns the configuration for the listener's next TLS connection. An AMQP client must present a certificate if EXTERNAL is
// among the mechanisms (CFG S8). An HTTP client must if authentication is required and the profile has CAs (CFG H8), except
// where only passwords or tokens imply the login.
func (l ListenerSettings) TLS(p *Profile) (*tls.Config, error) {
	if l.HTTP {
		return p.Server(l.AuthenticatePeer && p.hasAuthorities() && (!l.LoginIsImplied || l.usesExternal()))
	}
	return p.Server(l.usesExternal())
}

// usesExternal reports whether the listener has an sslProfile and names EXTERNAL in saslMechanisms.
func (l ListenerSettings) usesExternal() bool {
	return l.SSLProfile != "" && slices.Contains(strings.Fields(strings.ToUpper(l.SASLMechanisms)), sasl.External)
}

// offeredMechanisms returns the mechanisms that the listener offers, in order (CFG M4).
func (s *SASL) offeredMechanisms(l ListenerSettings) []string {
	configured := s.mechList
	if configured == nil {
		configured = offerOrder
	}
	wanted := strings.Fields(strings.ToUpper(l.SASLMechanisms))
	var names []string
	for _, name := range configured {
		asked := slices.Contains(wanted, name)
		switch {
		case len(wanted) > 0 && !asked:
		case name == sasl.External && !l.usesExternal():
		case name == sasl.Anonymous && l.AuthenticatePeer:
		case name == proof.DigestMD5 && !asked && s.mechList == nil: // obsolete, so offered only on request (RFC 6331)
		case name == sasl.Plain && asked && s.anyPassword:
			names = append(names, name)
		case TakesPassword(name) && !s.hasPasswordsFor(name) && (name != sasl.Plain || l.TokenIssuer == ""):
		case l.supports(name):
			names = append(names, name)
		}
	}
	return names
}

func (s *SASL) hasPasswordsFor(name string) bool { return s.users != nil && s.users.allSupport(name) }

// Accepts reports whether clients of the listener can log in with a password, and with a token.
func (s *SASL) Accepts(l ListenerSettings) (passwords, tokens bool) {
	for _, name := range s.offeredMechanisms(l) {
		passwords = passwords || (TakesPassword(name) && s.hasPasswordsFor(name))
		tokens = tokens || (l.TokenIssuer != "" && (takesToken(name) || name == sasl.Plain))
	}
	return passwords, tokens
}

// A Peer is a client that is authenticating.
type Peer struct {
	Host    netip.Addr
	Exposed bool // see [IsExposed]

	// Withheld says that the offer lacks a mechanism because the connection is exposed.
	Withheld bool

	// Pause waits for the given time. It fails if the client disconnects meanwhile.
	Pause func(time.Duration) error

	// Token verifies the client's token and keeps the result. It is needed on a listener with a tokenIssuer.
	Token *bearer.Exchange

	account  *account // of the user name that the client has sent with a password; nil before that
	endLogin func()   // ends the login in the throttle; nil until the client has sent a user name
}

// Leave must be called when the client's authentication has succeeded, failed or been abandoned.
func (p *Peer) Leave() {
	if p.endLogin != nil {
		p.endLogin()
	}
}

// Offer returns the mechanisms that the listener offers to p. Use the result's To method to apply p's certificate.
func (s *SASL) Offer(l ListenerSettings, p *Peer) sasl.Offer {
	var offer sasl.Offer
	for _, name := range s.offeredMechanisms(l) {
		if p.Exposed && NeedsTLS(name, s.namedMechanisms(l)) {
			p.Withheld = true
			continue
		}
		switch name {
		case sasl.External:
			offer = append(offer, sasl.OfferExternal())
		case sasl.Anonymous:
			offer = append(offer, sasl.OfferAnonymous())
		case sasl.Plain:
			offer = append(offer, s.offerPlain(l, p))
		case bearer.OAuthBearer, bearer.XOAuth2:
			offer = append(offer, p.Token.Offer(name, nil))
		case proof.DigestMD5:
			offer = append(offer, proof.OfferDigestMD5(hostname(), accountsFor(s, p, func(a *account) (string, error) {
				return a.plaintextPassword(), nil
			})))
		default:
			m, _ := scramByName(name)
			accounts := accountsFor(s, p, func(a *account) (proof.Keys, error) { return a.scramKeys(m) })
			accounts.Former = func() (proof.Keys, bool) { return p.account.formerKeys(m) }
			offer = append(offer, m.Offer(accounts))
		}
	}
	return offer
}

// offerPlain returns the mechanism PLAIN, for passwords, tokens or both.
func (s *SASL) offerPlain(l ListenerSettings, p *Peer) sasl.Choice {
	verify := func(user, password string) error {
		a, err := s.lookUpAccount(p, user)
		if err == nil && !a.verifyPassword(password) {
			err = s.loginFailed(p, user)
		}
		return err
	}
	switch {
	case s.anyPassword:
		return sasl.OfferPlain(func(_, _ string) error { return nil })
	case l.TokenIssuer == "":
		return sasl.OfferPlain(verify)
	case s.users == nil:
		return p.Token.Offer(sasl.Plain, nil)
	}
	return p.Token.Offer(sasl.Plain, verify)
}

// accountsFor returns the user lookup for a challenge-response mechanism, throttled for p. of extracts the mechanism's secret.
func accountsFor[Secret any](s *SASL, p *Peer, of func(*account) (Secret, error)) proof.Accounts[Secret] {
	return proof.Accounts[Secret]{
		Find: func(user string) (secret Secret, err error) {
			a, err := s.lookUpAccount(p, user)
			if err != nil {
				return secret, err
			}
			return of(a)
		},
		Wrong: func(user string) error {
			err := s.loginFailed(p, user)
			if p.Token != nil { // clients prefer SCRAM, also if their password is a token
				err = fmt.Errorf("%w; a token needs OAUTHBEARER, XOAUTH2 or PLAIN", err)
			}
			return err
		},
	}
}

// lookUpAccount returns the account of a user, after any delay that the throttle imposes on p.
func (s *SASL) lookUpAccount(p *Peer, user string) (*account, error) {
	if p.endLogin == nil {
		s.throttle.beginLogin(p.Host, time.Now())
		p.endLogin = func() { s.throttle.endLogin(p.Host) }
	}
	for waited := time.Duration(0); ; {
		d, err := s.throttle.remainingDelay(p.Host, user, waited, time.Now())
		if err != nil {
			return nil, err
		}
		if d == 0 {
			break
		}
		if err := p.Pause(d); err != nil {
			return nil, err
		}
		waited += d
	}
	p.account = s.users.findAccount(user)
	return p.account, nil
}

// loginFailed counts a wrong password from p and returns the error to log.
func (s *SASL) loginFailed(p *Peer, user string) error {
	s.throttle.recordFailure(p.Host, user, time.Now())
	return s.users.loginError(user)
}

// Lacking returns why the listener must not listen, or "" if it may. That is the case if it names mechanisms of 1.19 that this
// version does not support, and has no other to offer (SEC 4.5).
func (s *SASL) Lacking(l ListenerSettings) string {
	named := strings.Fields(strings.ToUpper(l.SASLMechanisms))
	if len(named) == 0 && l.AuthenticatePeer {
		named = slices.Clone(s.mechList)
	}
	named = slices.DeleteFunc(named, l.supports)
	if l.SASLPlugin != "" || len(named) == 0 || len(s.offeredMechanisms(l)) > 0 { // with a plugin, the authentication service supplies the mechanisms
		return ""
	}
	if i := slices.IndexFunc(named, takesToken); i >= 0 {
		return "no SASL mechanism can be offered: " + named[i] + " needs a tokenIssuer"
	}
	return fmt.Sprintf("no SASL mechanism can be offered: this version lacks %s; it has %s", strings.Join(named, " "), strings.Join(supportedMechanisms, " "))
}

// Refusal returns why the listener would refuse every connection, or "" if it would not.
func (s *SASL) Refusal(l ListenerSettings) string {
	if why := s.Lacking(l); why != "" {
		return why
	}
	switch {
	case l.SSLProfile == "" && (l.RequireEncryption || l.RequireSSL):
		return "encryption is required, but the listener has no sslProfile"
	case l.SASLPlugin != "":
	case l.AuthenticatePeer && len(s.offeredMechanisms(l)) == 0:
		return "authentication is required, but no mechanism can be offered: " + s.explainEmptyOffer(l)
	}
	return ""
}

// explainEmptyOffer lists the reasons why the listener can offer no mechanism.
func (s *SASL) explainEmptyOffer(l ListenerSettings) string {
	var why []string
	wanted := strings.Fields(strings.ToUpper(l.SASLMechanisms))
	if len(wanted) > 0 {
		why = append(why, "saslMechanisms is "+l.SASLMechanisms)
	}
	if s.mechList != nil {
		why = append(why, fmt.Sprintf("mech_list in %s is %s", s.path, strings.Join(s.mechList, " ")))
	}
	if l.LoginIsImplied {
		why = append(why, "authenticatePeer is not set to no")
	}
	if slices.Contains(wanted, sasl.External) && l.SSLProfile == "" {
		why = append(why, "EXTERNAL needs an sslProfile")
	}
	if slices.Contains(wanted, sasl.Anonymous) {
		why = append(why, "ANONYMOUS does not authenticate")
	}
	if s.users == nil && (len(wanted) == 0 || slices.ContainsFunc(wanted, TakesPassword)) {
		if s.path == "" {
			why = append(why, "there is neither a usersFile nor a SASL configuration file")
		} else {
			why = append(why, s.path+" names no credentials")
		}
	}
	for _, name := range wanted {
		if TakesPassword(name) && s.users != nil && !s.users.allSupport(name) {
			why = append(why, "not every user has credentials for "+name)
		}
	}
	return strings.Join(why, ", ")
}

// Warnings returns a warning for each unsupported mechanism that the listener names (CFG M10).
func (s *SASL) Warnings(l ListenerSettings) []string {
	var warnings []string
	for name := range strings.FieldsSeq(strings.ToUpper(l.SASLMechanisms)) {
		switch {
		case l.supports(name):
		case takesToken(name):
			warnings = append(warnings, fmt.Sprintf("SASL mechanism %s needs a tokenIssuer and is not offered", name))
		default:
			warnings = append(warnings, fmt.Sprintf("SASL mechanism %s is not supported and not offered", name))
		}
	}
	if _, tokens := s.Accepts(l); l.TokenIssuer != "" && !tokens {
		warnings = append(warnings, "attribute 'tokenIssuer' has no effect: saslMechanisms or mech_list excludes OAUTHBEARER, XOAUTH2 and PLAIN")
	}
	return warnings
}
