package server

import (
	"cmp"
	"context"
	"crypto/tls"
	"fmt"
	"maps"
	"strings"
	"sync"
	"time"

	"qdrouter/amqp/sasl"
	"qdrouter/config"
	"qdrouter/internal/bearer"
	"qdrouter/internal/problem"
	"qdrouter/logging"
	"qdrouter/server/internal/issuer"
)

// An issuerSet holds the tokenIssuers by name.
type issuerSet struct {
	mu     sync.Mutex
	byName map[string]*issuer.Issuer
}

func (set *issuerSet) get(name string) *issuer.Issuer {
	set.mu.Lock()
	defer set.mu.Unlock()
	return set.byName[name]
}

// replace stores an issuer, or removes the name if i is nil, and closes the previous one.
func (set *issuerSet) replace(name string, i *issuer.Issuer) {
	set.mu.Lock()
	previous := set.byName[name]
	if set.byName[name] = i; i == nil {
		delete(set.byName, name)
	}
	set.mu.Unlock()
	if previous != nil {
		previous.Close()
	}
}

// close ends all fetches, and so the logins that wait for one.
func (set *issuerSet) close() {
	set.mu.Lock()
	all := set.byName
	set.byName = map[string]*issuer.Issuer{}
	set.mu.Unlock()
	for _, i := range all {
		i.Close()
	}
}

// verifier returns the function that checks tokens with the current issuer of a name.
func (set *issuerSet) verifier(name string) bearer.Verifier {
	return func(ctx context.Context, token string) (bearer.Identity, error) {
		if i := set.get(name); i != nil {
			return i.Verify(ctx, token)
		}
		return bearer.Identity{}, fmt.Errorf("there is no tokenIssuer '%s': %w", name, sasl.ErrTemporary)
	}
}

// agentServer adds the operations on tokenIssuers to those that the server offers to the management agent.
type agentServer struct{ *Server }

// SetTokenIssuer creates or updates a tokenIssuer. It does not wait for the provider.
func (s agentServer) SetTokenIssuer(e *config.Entity) {
	name := e.Str("name")
	settings := issuer.Settings{
		Name: name, Audience: e.Str("audience"), UserClaim: e.Str("userClaim"), GroupsClaim: e.Str("groupsClaim"),
		KeySource:      issuer.KeySource{Issuer: e.Str("issuer"), URL: e.Str("jwksUrl"), File: e.Str("jwksFile")},
		FetchTokenFile: e.Str("fetchTokenFile"), Dial: s.network().Dial,
		IssuerAliases: strings.Fields(e.Str("issuerAliases")), AudienceClaim: e.Str("audienceClaim"), Type: issuer.TokenType(e.Str("tokenType")),
		RequiredClaims: e.Map("requiredClaims"), MaxLifetimeSeconds: e.Int("maxLifetimeSeconds"),
		NoteOmittedGroups: func(user string) {
			s.logf(logging.Policy, logging.Warning, "The token of user '%s' selects no group, because the provider of tokenIssuer '%s' has left out its "+
				"groups: let the provider issue fewer groups, or use roles as the groupsClaim", user, name)
		},
		Note: func(err error) {
			if err != nil {
				s.logf(logging.ConnMgr, logging.Warning, "Cannot load the keys of tokenIssuer '%s': %v", name, err)
			} else {
				s.logf(logging.ConnMgr, logging.Info, "Loaded the keys of tokenIssuer '%s'", name)
			}
		},
	}
	if prefix := cmp.Or(e.Str("userPrefix"), name+":"); prefix != "-" {
		settings.UserPrefix = prefix
	}
	if profile := s.profiles.resolver(e.Str("sslProfile")); profile != nil {
		settings.TLS = func(host string) (*tls.Config, error) { return profile().Client(host, true) }
	}
	s.issuers.replace(name, issuer.New(settings, s.issuers.get(name)))
}

// DeleteTokenIssuer makes the listeners that name it refuse all tokens.
func (s agentServer) DeleteTokenIssuer(name string) { s.issuers.replace(name, nil) }

// TokenIssuerStatus returns the state of an issuer's keys.
func (s agentServer) TokenIssuerStatus(name string) (keyIDs []string, loadedAt time.Time, err error) {
	if i := s.issuers.get(name); i != nil {
		return i.Status()
	}
	return nil, time.Time{}, nil
}

// fault returns why no token of the issuer with a name can be accepted, or "".
func (set *issuerSet) fault(name string) string {
	i := set.get(name)
	if i == nil {
		return fmt.Sprintf("every token is refused: there is no tokenIssuer '%s'", name)
	}
	if keys, _, err := i.Status(); len(keys) == 0 && err != nil {
		return fmt.Sprintf("every token is refused: tokenIssuer '%s' has no keys: %v", name, err)
	}
	return ""
}

// CheckTokenIssuer returns why a file of a tokenIssuer is unusable, or nil.
func (agentServer) CheckTokenIssuer(e *config.Entity) error { return checkIssuerFiles(e) }

func checkIssuerFiles(e *config.Entity) (err error) {
	if e.Has("jwksFile") {
		return issuer.CheckFile(e.Str("jwksFile"))
	}
	if file := e.Str("fetchTokenFile"); file != "" {
		_, err = bearer.ReadFile(file)
	}
	return err
}

// connectorToken reads a connector's token file. The source is nil if it has none.
func connectorToken(e *config.Entity) (*bearer.Source, error) {
	if file := e.Str("saslTokenFile"); file != "" {
		return bearer.FileSource(file)
	}
	return nil, nil
}

// detectProblems raises the issuers that cannot load their keys. One that has earlier keys still accepts tokens.
func (set *issuerSet) detectProblems(router string, raise problem.Raise) {
	set.mu.Lock()
	all := maps.Clone(set.byName)
	set.mu.Unlock()
	for name, i := range all {
		keys, _, err := i.Status()
		severity, effect := problem.Critical, "refuses every token"
		if len(keys) > 0 {
			severity, effect = problem.Warning, "uses the previous ones"
		}
		if err != nil {
			raise(problem.TokenKeys.New(severity, name, "The tokenIssuer %s of router %s cannot load its keys, and %s: %v", name, router, effect, err))
		}
	}
}
