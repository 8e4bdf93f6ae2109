package main

import (
	"cmp"
	"context"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"math/big"
	"net"
	"time"

	"qdrouter/management/client"
	"qdrouter/tools/load"
)

// dialer returns the dialer for host:port, with the layers that the flags select.
func dialer(at string) load.Dialer {
	return negotiator(func(ctx context.Context) (net.Conn, error) {
		nc, err := new(net.Dialer).DialContext(ctx, "tcp", at)
		if err != nil {
			return nil, err
		}
		if *useTLS {
			nc = tls.Client(nc, &tls.Config{InsecureSkipVerify: true}) // a benchmark does not need to verify the server
		}
		if *useWS {
			return upgrade(nc)
		}
		return nc, nil
	})
}

// negotiator returns the dialer that logs in and exchanges headers on the result of connect.
func negotiator(connect func(context.Context) (net.Conn, error)) load.Dialer {
	options := client.Options{URL: client.URL{Scheme: client.SchemeAMQP, Host: "localhost"}, Connect: connect}
	if *useSASL {
		options.Mechanisms = []string{"ANONYMOUS"}
	}
	return func(ctx context.Context) (*client.Stream, error) { return client.DialStream(ctx, options) }
}

// connectDirectly implements -direct. The receiver listens, and the sender connects to it, through
// a relay unless that is "".
func connectDirectly(relay, listenAt string) (sender, receiver load.Dialer) {
	l, err := net.Listen("tcp", listenAt)
	check(err)
	if *useTLS {
		l = tls.NewListener(l, selfSigned())
	}
	accepted := make(chan *client.Stream, 1)
	go func() {
		s, err := negotiator(func(context.Context) (net.Conn, error) { return l.Accept() })(context.Background())
		check(err)
		accepted <- s
	}()
	return dialer(cmp.Or(relay, l.Addr().String())), func(context.Context) (*client.Stream, error) { return <-accepted, nil }
}

// selfSigned returns the server configuration for -direct with -tls.
func selfSigned() *tls.Config {
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	check(err)
	cert := &x509.Certificate{SerialNumber: big.NewInt(1), NotAfter: time.Now().Add(time.Hour)}
	der, err := x509.CreateCertificate(rand.Reader, cert, cert, key.Public(), key)
	check(err)
	return &tls.Config{Certificates: []tls.Certificate{{Certificate: [][]byte{der}, PrivateKey: key}}}
}
