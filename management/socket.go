package management

import (
	"errors"

	"qdrouter/config"
)

// createListener opens a listener's socket. A port that cannot be bound is not an error, because the server keeps retrying (MG
// 7.1).
func createListener(a *Agent, e *entity) error {
	if plugin := e.config.Str("saslPlugin"); plugin != "" && !hasPlugin(a, plugin) {
		return internalError("Cannot find sasl plugin %s", plugin)
	}
	if err := checkReference(a, e, "tokenIssuer"); err != nil {
		return err
	}
	return a.server.CreateListener(e.config)
}

// createAuthService registers an authentication service for the listeners that name it.
func createAuthService(a *Agent, e *entity) error {
	a.server.CreateAuthService(e.config)
	return nil
}

func deleteAuthService(a *Agent, e *entity) error {
	a.server.DeleteAuthService(e.config.Str("name"))
	return nil
}

// hasPlugin reports whether an authServicePlugin of that name exists.
func hasPlugin(a *Agent, name string) bool {
	e := a.entities.byName[name]
	return e != nil && e.kind.Name == "authServicePlugin"
}

// refreshListener adds the listener's counters and last error to attrs, with the effective authenticatePeer and http (MG 7.1).
func refreshListener(a *Agent, e *entity, attrs map[string]any) {
	s := a.server.ListenerStatus(e.identity)
	attrs["refusedConnections"], attrs["failedConnections"], attrs["lastError"] = s.Refused, s.Failed, orNull(s.LastError)
	attrs["authenticatePeer"] = e.config.Bool("authenticatePeer") || s.RequiresLogin
	if e.config.Str("httpRootDir") != "" || e.config.Bool("console") {
		attrs["http"] = true
	}
}

func deleteListener(a *Agent, e *entity) error { return a.server.DeleteListener(e.identity) }

// createConnector starts connecting (MG 7.2).
func createConnector(a *Agent, e *entity) error {
	if err := checkPassword(e); err != nil {
		return err
	}
	return a.server.CreateConnector(e.config)
}

func deleteConnector(a *Agent, e *entity) error { return a.server.DeleteConnector(e.identity) }

// refreshConnector adds the connector's state and counters. Before the first attempt, connectionMsg is present but empty (MG 7.2).
func refreshConnector(a *Agent, e *entity, attrs map[string]any) {
	s := a.server.ConnectorStatus(e.identity)
	attrs["connectionStatus"], attrs["connectionMsg"], attrs["failoverUrls"] = s.Status, s.Message, s.FailoverURLs
	attrs["attempts"], attrs["failures"], attrs["lastError"] = s.Attempts, s.Failures, orNull(s.LastError)
}

// setSSLProfile creates or updates a profile. Problems with its files are only logged (MG 7.3).
func setSSLProfile(a *Agent, e *entity) error {
	if err := checkPassword(e); err != nil {
		return err
	}
	return a.server.CreateProfile(e.config)
}

func deleteSSLProfile(a *Agent, e *entity) error {
	a.server.DeleteProfile(e.config.Str("name"))
	return nil
}

// refreshSSLProfile adds the number of days until the certificate expires.
func refreshSSLProfile(a *Agent, e *entity, attrs map[string]any) {
	if days, ok := a.server.ProfileDaysLeft(e.config.Str("name")); ok {
		attrs["certificateDaysLeft"] = days
	}
}

// checkPassword refuses a password whose environment variable is not set. A missing password file is accepted, because it may be
// created later.
func checkPassword(e *entity) error {
	if _, _, err := e.config.Password(); errors.Is(err, config.ErrNoVariable) {
		return internalError("%s", oneLine(err))
	}
	if _, _, err := e.config.ProxyPassword(); errors.Is(err, config.ErrNoVariable) {
		return internalError("proxyPassword: %s", oneLine(err))
	}
	return nil
}
