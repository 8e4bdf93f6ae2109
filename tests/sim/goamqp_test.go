package sim

import (
	"context"
	"time"

	goamqp "github.com/Azure/go-amqp"

	"qdrouter/amqp"
	. "qdrouter/tests/internal/client"
	"qdrouter/tests/internal/history"
)

// withGoAMQP sends with a real library, and records only what its Send returns.
func (p production) withGoAMQP(a *app) {
	for {
		outages := a.node.outages.Load()
		err := p.goAMQPConnection(a)
		if err == nil {
			return
		}
		if a.calm() {
			a.report(history.Stuck, a.history.Now(), "%v", err)
		} else if !a.node.hadOutageSince(outages) {
			a.report(history.Disconnected, a.history.Now(), "%v", err)
		}
		a.pauseAfterFailure()
	}
}

func (p production) goAMQPConnection(a *app) error {
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()
	progress := make(chan struct{}, 1)
	go a.cancelWhenStuck(ctx, cancel, progress)
	socket, err := a.Dial(a.port())
	if err != nil {
		return err
	}
	defer socket.Close()
	c, err := goamqp.NewConn(ctx, socket, &goamqp.ConnOptions{ContainerID: a.name, IdleTimeout: -1})
	if err != nil {
		return err
	}
	defer c.Close()
	session, err := c.NewSession(ctx, nil)
	if err != nil {
		return err
	}
	l, err := session.NewSender(ctx, p.to.Name, nil)
	if err != nil {
		return err
	}
	for last := false; !last; a.think(time.Second) {
		last = a.ending()
		s := p.next(a)
		var m goamqp.Message
		if err := m.UnmarshalBinary(a.compose(s).Append(nil)); err != nil {
			return err
		}
		a.signal(sending, s.To)
		switch err := l.Send(ctx, &m, nil).(type) {
		case nil:
			s.Result = history.NoError
		case *goamqp.Error:
			s.Result, s.Reason = rejection(amqp.Symbol(err.Condition)), err.Error()
		default:
			return err
		}
		s.Answered = a.history.Now()
		select {
		case progress <- struct{}{}:
		default:
		}
	}
	return nil
}

// cancelWhenStuck gives a library's calls the patience of the test client.
func (a *app) cancelWhenStuck(ctx context.Context, cancel func(), progress <-chan struct{}) {
	for {
		select {
		case <-ctx.Done():
			return
		case <-progress:
		case <-time.After(Patience):
			if !a.mayWait() {
				cancel()
			}
		}
	}
}
