package server

import (
	"errors"
	"fmt"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"syscall"

	"qdrouter/config"
	"qdrouter/logging"
	"qdrouter/policy"
	"qdrouter/router"
	"qdrouter/security"
)

// The functions in this file evaluate a configuration without running a listener or connector. Startup, reload, CREATE requests and
// --check all use them, so they report the same problems.

// A listenerPlan is the validated configuration of a listener.
type listenerPlan struct {
	options          router.ConnOptions
	settings         security.ListenerSettings
	profile          func() *security.Profile // returns the current sslProfile; nil without one
	websocketRefusal string                   // why AMQP over WebSockets is refused; "" if it is allowed
	warnings         []string                 // the ways in which the listener will differ from its configuration
}

// planListener derives the plan of a listener from its entity. Only invalid connection options are an error; other problems become
// warnings. nextSASL, which may be nil, is the SASL configuration that a restart will put into force.
func planListener(e *config.Entity, sasl, nextSASL *security.SASL, profiles *profileSet) (listenerPlan, error) {
	options, err := listenerOptions(e)
	if err != nil {
		return listenerPlan{}, err
	}
	p := listenerPlan{options: options, settings: listenerSecurity(e, sasl, nextSASL)}
	p.warnings = sasl.Warnings(p.settings)
	if p.settings.SSLProfile != "" {
		p.profile = profiles.resolver(p.settings.SSLProfile)
		if _, err := p.settings.TLS(p.profile()); err != nil {
			p.warnings = append(p.warnings, fmt.Sprintf("every TLS connection fails: %v", err))
		}
	}
	switch {
	case !p.settings.HTTP:
	case !e.Bool("websockets"):
		p.websocketRefusal = "websockets is no"
	default:
		p.websocketRefusal = sasl.Refusal(p.settings)
		if p.websocketRefusal != "" {
			p.warnings = append(p.warnings, "it refuses AMQP over websockets: "+p.websocketRefusal)
		}
	}
	if e.Has("trustedCertsFile") {
		p.warnings = append(p.warnings, "attribute 'trustedCertsFile' is not used. Specify sslProfile caCertFile instead.")
	}
	if balancers, _ := e.Balancers(); slices.ContainsFunc(balancers, func(b netip.Prefix) bool { return b.Bits() == 0 }) {
		p.warnings = append(p.warnings, "proxyProtocolFrom lets every peer claim any address: list only the load balancers")
	}
	p.warnings = append(p.warnings, unusedAttributes(e)...)
	if why := portFault(e); why != "" {
		p.warnings = append(p.warnings, "it cannot listen: "+why)
	}
	if why := httpRootFault(e.Str("httpRootDir")); why != "" {
		p.warnings = append(p.warnings, "it has no files to serve: "+why)
	}
	return p, nil
}

// httpRootFault returns why no files can be served from dir, or "". A relative name such as "disabled" is a common way to serve no
// files, and is not a fault (WEB 1.4).
func httpRootFault(dir string) string {
	if !filepath.IsAbs(dir) {
		return ""
	}
	info, err := os.Stat(dir)
	if err == nil && !info.IsDir() {
		return dir + " is not a directory"
	}
	if err == nil {
		err = syscall.Access(dir, 1) // search permission (access(2): X_OK)
	}
	if err != nil {
		return dir + ": " + systemErrorText(err)
	}
	return ""
}

// connectorWarnings returns the ways in which a connector will differ from its configuration, on a router of the given mode.
func connectorWarnings(mode router.Mode, e *config.Entity, profiles *profileSet) (list []config.Warning) {
	warn := func(level, format string, args ...any) {
		list = append(list, config.Warning{Module: logging.ConnMgr, Level: level, Text: fmt.Sprintf(format, args...)})
	}
	password, list, err := e.Password()
	if err != nil {
		warn("error", "%v: every connection attempt fails until this is fixed", err)
		password = "-" // the password may become available later
	}
	_, more, err := e.ProxyPassword()
	list = append(list, more...)
	if err != nil {
		warn("error", "%v: every connection attempt fails until this is fixed", err)
	}
	token, err := connectorToken(e)
	if err != nil {
		warn("error", "%v: every connection attempt fails until this is fixed", err)
		token.Initial = "-"
	}
	settings := connectorSecurity(e, password, token)
	settings.Exposed = isExposedConnector(e, !e.OnLoopback())
	for _, text := range append(settings.Warnings(), unusedAttributes(e)...) {
		warn("warning", "%s", text)
	}
	if profile := profiles.resolver(e.Str("sslProfile")); profile != nil {
		if _, err := profile().Client(e.Str("host"), e.Bool("verifyHostname")); err != nil {
			warn("error", "every connection attempt fails: %v", err)
		}
	}
	if why := portFault(e); why != "" {
		warn("error", "it cannot connect: %s", why)
	}
	if mode == router.Interior && e.Str("role") == router.RoleEdge.String() {
		warn("warning", "it has no effect: role edge is for routers of mode edge; an interior router connects with role inter-router")
	}
	return list
}

// portFault returns why the port of a listener or connector is invalid, or "".
func portFault(e *config.Entity) string {
	if _, err := lookupPort(e.Str("port")); err != nil {
		return fmt.Sprintf("port '%s' is neither a number nor the name of a service", e.Str("port"))
	}
	return ""
}

// loadSASL reads the SASL configuration. It fails if the required listener could not listen with it.
func loadSASL(cfg *config.Config) (*security.SASL, []security.Fault, error) {
	rt := cfg.Router()
	sasl, warnings, err := security.LoadSASL(rt.Str("saslConfigDir"), rt.Str("saslConfigName"), rt.Str("usersFile"))
	if err != nil {
		return nil, nil, loadError(rt.Problem("saslConfigDir", "CError", err.Error()))
	}
	if e := requiredListener(cfg); e != nil {
		if why := listenerCannotListen(listenerSecurity(e, sasl), sasl); why != "" {
			return nil, nil, loadError(e.Problem("", "CError", "it cannot listen, and the router does not start without it: "+why))
		}
	}
	return sasl, warnings, nil
}

// requiredListener returns the listener without which the router does not start, or nil (CFG L4).
func requiredListener(cfg *config.Config) *config.Entity {
	if listeners := cfg.Of("listener"); len(listeners) > 0 && len(cfg.Of("connector")) == 0 {
		return listeners[0]
	}
	return nil
}

// newPolicy builds the policy of a configuration, which resolves host names. The error is a *config.LoadError.
func newPolicy(cfg *config.Config, log router.Logger) (*policy.Policy, error) {
	p, err := policy.New(cfg, log)
	if err == nil {
		return p, nil
	}
	var problems []*config.Problem
	for _, err := range err.(interface{ Unwrap() []error }).Unwrap() {
		problems = append(problems, err.(*config.Problem))
	}
	return nil, loadError(problems...)
}

// validateConfig finds the problems that prevent a start and that package config cannot detect. The error is a *config.LoadError.
func validateConfig(cfg *config.Config) error {
	problems := slices.Concat(drainProblems(cfg), joinProblems(cfg), rosterProblems(cfg))
	add := func(e *config.Entity, attr, kind, text string) {
		problems = append(problems, e.Problem(attr, kind, text))
	}
	for _, e := range cfg.Of("log") {
		if err := logging.CheckEnable(e.Str("enable")); e.Has("enable") && err != nil {
			add(e, "enable", "CError", err.Error())
		}
		if file := e.Str("outputFile"); e.Has("outputFile") && file != "syslog" {
			if err := logging.CheckOutput(file); err != nil {
				add(e, "outputFile", "CError", err.Error()+": "+systemErrorText(err))
			}
		}
	}
	for _, e := range slices.Concat(cfg.Of("sslProfile"), cfg.Of("connector")) {
		if _, _, err := e.Password(); errors.Is(err, config.ErrNoVariable) { // CFG S4
			problems = append(problems, e.CheckPassword())
		}
		if _, _, err := e.ProxyPassword(); errors.Is(err, config.ErrNoVariable) {
			add(e, "proxyPassword", "CError", err.Error())
		}
	}
	for _, e := range cfg.Of("sslProfile") {
		if err := checkNameMappingFile(e); err != nil {
			add(e, "uidNameMappingFile", "CError", err.Error())
		}
	}
	owners := map[string]string{} // broker name by data directory
	for _, e := range cfg.Of("broker") {
		if dir := filepath.Clean(e.Str("dataDir")); e.Has("dataDir") {
			if owner, taken := owners[dir]; taken {
				add(e, "dataDir", "CError", fmt.Sprintf("broker '%s' already uses %s: each broker needs its own directory", owner, dir))
			}
			owners[dir] = e.Str("name")
		}
	}
	for _, e := range cfg.Of("listener") {
		if _, err := listenerOptions(e); err != nil {
			add(e, "failoverUrls", "CError", err.Error())
		}
		if why := brokerListenerFault(e); why != "" {
			add(e, "role", "CError", why)
		}
	}
	if e := requiredListener(cfg); e != nil {
		if why := portFault(e); why != "" {
			add(e, "port", "CError", why)
		}
	}
	return loadError(problems...)
}

// brokerListenerFault returns why a listener cannot have role broker. It returns "" for a valid listener of any role.
func brokerListenerFault(e *config.Entity) string {
	if e.Str("role") == "broker" && isHTTP(e) {
		return "a broker does not speak HTTP"
	}
	return ""
}

// loadError returns a *config.LoadError with the given problems, or nil if there are none.
func loadError(problems ...*config.Problem) error {
	if len(problems) == 0 {
		return nil
	}
	path := problems[0].File
	return &config.LoadError{Path: path, Problems: problems}
}
