//go:build interop

package interop

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/Azure/go-amqp"

	"qdrouter/tests/internal/rig"
)

// A tokenConn is a connection of one of the client libraries.
type tokenConn interface {
	// exchange sends numbered messages to a queue, receives as many, and returns their bodies.
	exchange(queue string, count int) (string, error)
	renew(token string) error
	// awaitClose returns the error with which the router closes the connection.
	awaitClose(t *testing.T) string
}

// A dialer logs in with a SASL mechanism. With the mechanism "default", Qpid JMS and Proton choose one.
type dialer func(t *testing.T, url, mechanism, user, password string) (tokenConn, error)

// A processConn uses the commands of TokenCases.java or token_client.py.
type processConn struct {
	p  *rig.Process
	id int
}

func processDialer(p *rig.Process) dialer {
	id := 0
	return func(_ *testing.T, url, mechanism, user, password string) (tokenConn, error) {
		id++
		_, err := p.Do("token-connect", id, url, mechanism, user, password)
		return processConn{p, id}, err
	}
}

func (c processConn) exchange(queue string, count int) (string, error) {
	return c.p.Do("token-exchange", c.id, queue, count)
}

func (c processConn) renew(token string) error {
	_, err := c.p.Do("token-renew", c.id, token)
	return err
}

func (c processConn) awaitClose(t *testing.T) string { return c.p.Must(t, "token-await-close", c.id) }

type goConn struct {
	ctx     context.Context
	conn    *amqp.Conn
	session *amqp.Session
}

func dialGo(t *testing.T, url, mechanism, user, password string) (tokenConn, error) {
	ctx, cancel := context.WithTimeout(context.Background(), patience)
	t.Cleanup(cancel)
	login := amqp.SASLTypePlain(user, password)
	if mechanism == "XOAUTH2" {
		login = amqp.SASLTypeXOAUTH2(user, password, 0)
	}
	conn, err := amqp.Dial(ctx, url, &amqp.ConnOptions{SASLType: login})
	if err != nil {
		return nil, err
	}
	t.Cleanup(func() { conn.Close() })
	session, err := conn.NewSession(ctx, nil)
	return goConn{ctx, conn, session}, err
}

func (c goConn) send(address string, bodies ...string) error {
	sender, err := c.session.NewSender(c.ctx, address, nil)
	if err != nil {
		return err
	}
	defer sender.Close(c.ctx)
	for _, body := range bodies {
		if err := sender.Send(c.ctx, &amqp.Message{Value: body}, nil); err != nil {
			return err
		}
	}
	return nil
}

func (c goConn) exchange(queue string, count int) (string, error) {
	if err := c.send(queue, strings.Fields(sequence(count))...); err != nil {
		return "", err
	}
	receiver, err := c.session.NewReceiver(c.ctx, queue, nil)
	if err != nil {
		return "", err
	}
	defer receiver.Close(c.ctx)
	bodies := make([]string, count)
	for i := range bodies {
		m, err := receiver.Receive(c.ctx, nil)
		if err != nil {
			return "", err
		}
		if err := receiver.AcceptMessage(c.ctx, m); err != nil {
			return "", err
		}
		bodies[i] = fmt.Sprint(m.Value)
	}
	return strings.Join(bodies, " "), nil
}

func (c goConn) renew(token string) error { return c.send("$cbs", token) }

func (c goConn) awaitClose(t *testing.T) string {
	select {
	case <-c.conn.Done():
	case <-time.After(patience):
		t.Fatal("the connection is still open")
	}
	return fmt.Sprint(c.conn.Err())
}
