package issuer

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/url"
	"strings"
	"time"

	"github.com/go-jose/go-jose/v4"

	"qdrouter/internal/base/safetext"
	"qdrouter/internal/bearer"
)

const (
	fetchTimeout = 5 * time.Second // for discovery and the key set together
	maxRedirects = 3
	maxHeaders   = 64 << 10 // bytes
)

// fetchKeys gets the key set from the provider.
func (s *Settings) fetchKeys(ctx context.Context) ([]jose.JSONWebKey, error) {
	ctx, cancel := context.WithTimeoutCause(ctx, fetchTimeout, fmt.Errorf("no complete answer within %v", fetchTimeout))
	defer cancel()
	f := &fetch{Settings: s}
	location := s.URL
	if location == "" {
		var err error
		if location, err = f.discover(ctx); err != nil {
			return nil, err
		}
	}
	data, err := f.get(ctx, location)
	if err != nil {
		return nil, err
	}
	return parseKeys(quote(location), data)
}

// A fetch is a sequence of requests that ends with the key set.
type fetch struct {
	*Settings
	usedTLS bool
}

// discover returns the URL of the key set (OpenID Connect Discovery §4).
func (f *fetch) discover(ctx context.Context) (string, error) {
	location := strings.TrimSuffix(f.Issuer, "/") + "/.well-known/openid-configuration"
	data, err := f.get(ctx, location)
	if err != nil {
		return "", err
	}
	var provider struct {
		Issuer string `json:"issuer"`
		Keys   string `json:"jwks_uri"`
	}
	switch err := json.Unmarshal(data, &provider); {
	case err != nil || provider.Keys == "":
		return "", fmt.Errorf("%s: it is not a discovery document with a jwks_uri", location)
	case provider.Issuer != f.Issuer:
		return "", fmt.Errorf("%s: it names the issuer %s instead of %s", location, quote(provider.Issuer), quote(f.Issuer))
	}
	return provider.Keys, nil
}

func (f *fetch) get(ctx context.Context, location string) ([]byte, error) {
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, location, nil)
	if err != nil {
		return nil, fmt.Errorf("%s is not a URL", quote(location))
	}
	client := http.Client{Transport: f, CheckRedirect: func(_ *http.Request, via []*http.Request) error {
		if len(via) > maxRedirects {
			return errors.New("too many redirects")
		}
		return nil
	}}
	resp, err := client.Do(req)
	if err != nil {
		return nil, err
	}
	defer resp.Body.Close()
	if resp.StatusCode != http.StatusOK {
		return nil, fmt.Errorf("%s: HTTP status %d %s", quote(location), resp.StatusCode, http.StatusText(resp.StatusCode))
	}
	data, err := io.ReadAll(io.LimitReader(resp.Body, maxDocument+1))
	if len(data) > maxDocument {
		err = fmt.Errorf("it has more than %d bytes", maxDocument)
	}
	if err != nil {
		return nil, fmt.Errorf("%s: %w", quote(location), err)
	}
	return data, nil
}

// RoundTrip sends one request on a connection of its own, so that it uses the current sslProfile. Every URL passes here, also those that
// the provider supplies.
func (f *fetch) RoundTrip(req *http.Request) (*http.Response, error) {
	secure := req.URL.Scheme == "https"
	if !secure && (f.usedTLS || !safetext.IsProtectedURL(req.URL)) {
		return nil, errors.New("keys must be fetched by https, unless the provider is on loopback")
	}
	f.usedTLS = secure
	req, err := f.authorize(req)
	if err != nil {
		return nil, err
	}
	t := &http.Transport{
		Proxy: http.ProxyFromEnvironment, DisableKeepAlives: true, MaxResponseHeaderBytes: maxHeaders,
		DialContext: func(_ context.Context, _, address string) (net.Conn, error) { // net/http lets a dial and a handshake outlast their request
			nc, err := f.Dial(req.Context(), address)
			if err == nil {
				context.AfterFunc(req.Context(), func() { nc.Close() })
			}
			return nc, err
		},
	}
	if secure && f.TLS != nil {
		if t.TLSClientConfig, err = f.TLS(req.URL.Hostname()); err != nil {
			return nil, err
		}
		t.TLSClientConfig.NextProtos = nil
	}
	resp, err := t.RoundTrip(req)
	if err != nil && req.Context().Err() != nil {
		err = context.Cause(req.Context())
	}
	return resp, err
}

// authorize adds the router's own token to a request for the configured server. The provider may refer to any other.
func (f *fetch) authorize(req *http.Request) (*http.Request, error) {
	configured, err := url.Parse(cmp.Or(f.URL, f.Issuer))
	if err != nil || f.FetchTokenFile == "" || req.URL.Scheme != configured.Scheme || req.URL.Host != configured.Host {
		return req, err
	}
	token, err := bearer.ReadFile(f.FetchTokenFile)
	req = req.Clone(req.Context())
	req.Header.Set("Authorization", "Bearer "+token)
	return req, err
}
