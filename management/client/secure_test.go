package client

import (
	"bytes"
	"context"
	"crypto/tls"
	"fmt"
	"net"
	"strings"
	"testing"

	"qdrouter/amqp/sasl"
	"qdrouter/security/certs/testca"
)

func TestTLS(t *testing.T) {
	dir := t.TempDir()
	ours := testca.New(t, "Authority")
	config := func(auth tls.ClientAuthType) *tls.Config {
		return &tls.Config{
			Certificates: []tls.Certificate{ours.For(t, "127.0.0.1").TLS()},
			ClientAuth:   auth,
			ClientCAs:    ours.Pool(),
		}
	}
	trusted, _ := ours.Write(t, dir, "ours")
	others, _ := testca.New(t, "Authority").Write(t, dir, "others")
	certFile, keyFile := ours.For(t, "client").Write(t, dir, "client")
	external := sasl.Choice{Name: "EXTERNAL", New: func() sasl.Mechanism { return acceptAll{} }}
	offer := sasl.Offer{sasl.OfferAnonymous(), external}

	for _, tt := range []struct {
		name   string
		config *tls.Config
		opts   Options
		class  string // of the error
		fails  string
	}{
		{"trusted", config(tls.NoClientCert), Options{TrustFile: trusted}, "", ""},
		{"wrong authority", config(tls.NoClientCert), Options{TrustFile: others},
			"ConnectionException", "SSL Failure: certificate verify failed"},
		{"no authority", config(tls.NoClientCert), Options{}, "ConnectionException", "SSL Failure: certificate verify failed"},
		{"no such file", config(tls.NoClientCert), Options{TrustFile: "nosuchfile"}, "FileNotFoundError", "nosuchfile"},
		{"no certificate in the file", config(tls.NoClientCert), Options{TrustFile: keyFile}, "SSLException", "the file contains no certificate"},
		{"with a certificate", config(tls.RequireAndVerifyClientCert),
			Options{TrustFile: trusted, Certificate: certFile, Key: keyFile}, "", ""},
		{"with a certificate and EXTERNAL", config(tls.RequireAndVerifyClientCert),
			Options{TrustFile: trusted, Certificate: certFile, Key: keyFile, Mechanisms: []string{"EXTERNAL"}}, "", ""},
		{"a certificate is missing", config(tls.RequireAndVerifyClientCert), Options{TrustFile: trusted},
			"ConnectionException", "SSL Failure: "},
		{"no TLS there", nil, Options{TrustFile: trusted}, "ConnectionException", "SSL Failure: "},
	} {
		t.Run(tt.name, func(t *testing.T) {
			p := startPeer(t, &peer{tls: tt.config, offer: offer})
			tt.opts.URL, tt.opts.Timeout = p.url(SchemeAMQPS), long
			conn, err := Dial(context.Background(), tt.opts)
			if err == nil {
				conn.Close()
			}
			switch {
			case tt.fails != "":
				wantError(t, err, tt.class, tt.fails)
			case err != nil:
				t.Fatal(err)
			}
		})
	}
}

type acceptAll struct{}

func (acceptAll) Step([]byte) ([]byte, bool, error) { return nil, true, nil }
func (acceptAll) User() string                      { return "" }

// MG 11.2: which mechanisms are tried, best first.
func TestMechanisms(t *testing.T) {
	secure, clear := URL{Scheme: SchemeAMQPS}, URL{Scheme: SchemeAMQP}
	const passwords = "SCRAM-SHA-512 SCRAM-SHA-256 SCRAM-SHA-1 DIGEST-MD5 PLAIN"
	for _, tt := range []struct {
		opts Options
		want string
	}{
		{Options{URL: secure}, "ANONYMOUS"},
		{Options{URL: secure, Certificate: "c"}, "EXTERNAL ANONYMOUS"},
		{Options{URL: secure, Certificate: "c", User: "u"}, "EXTERNAL " + passwords + " ANONYMOUS"},
		{Options{URL: secure, Mechanisms: []string{"EXTERNAL"}}, "EXTERNAL"},
		{Options{URL: secure, Certificate: "c", Mechanisms: []string{"ANONYMOUS"}}, "ANONYMOUS"},
		{Options{URL: clear, User: "u"}, passwords + " ANONYMOUS"},
		{Options{URL: clear, Mechanisms: []string{"EXTERNAL", "PLAIN"}}, ""},
	} {
		got := ""
		for i, m := range tt.opts.mechanisms(false) {
			if i > 0 {
				got += " "
			}
			got += m.Name()
		}
		if got != tt.want {
			t.Errorf("%+v: %q, want %q", tt.opts, got, tt.want)
		}
	}
}

type addressedConn struct {
	net.Conn
	remote net.Addr
}

func (c addressedConn) RemoteAddr() net.Addr { return c.remote }

// SEC 4.9
func TestCredentialsStayOffTheNetwork(t *testing.T) {
	secure, clear := URL{Scheme: SchemeAMQPS}, URL{Scheme: SchemeAMQP}
	offer := sasl.NewServer(sasl.Offer{sasl.OfferPlain(nil), sasl.OfferAnonymous()}).Start(nil)[8:]
	for _, tt := range []struct {
		opts  Options
		host  string
		sends bool
	}{
		{Options{URL: clear, User: "u", Password: "secret"}, "127.0.0.1", true},
		{Options{URL: clear, User: "u", Password: "secret"}, "192.0.2.1", false},
		{Options{URL: clear, Token: "secret"}, "192.0.2.1", false},
		{Options{URL: clear, Token: "secret", Mechanisms: []string{"plain"}}, "192.0.2.1", true},
		{Options{URL: secure, User: "u", Password: "secret"}, "192.0.2.1", true},
	} {
		out, _, err := tt.opts.saslClient(addressedConn{remote: &net.TCPAddr{IP: net.ParseIP(tt.host)}}).Frame(offer, nil)
		if bytes.Contains(out, []byte("secret")) != tt.sends || strings.Contains(fmt.Sprint(err), "--sasl-mechanisms") == tt.sends {
			t.Errorf("%+v to %s: sent %q, error %v", tt.opts, tt.host, out, err)
		}
	}
}
