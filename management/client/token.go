package client

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"qdrouter/amqp"
	"qdrouter/amqp/sasl"
	"qdrouter/internal/bearer"
)

// loadToken sets Token from TokenFile, and returns the source of later tokens. It returns nil if there is no file.
func (o *Options) loadToken() (*bearer.Source, error) {
	if o.TokenFile == "" {
		return nil, nil
	}
	source, err := bearer.FileSource(o.TokenFile)
	o.Token = source.Initial
	return source, err
}

// addTokenHint extends the error for a refused token, because a SASL outcome has no reason.
func (o Options) addTokenHint(err error, client *sasl.Client) error {
	refusal, ok := errors.AsType[*amqp.Error](err)
	if !ok || o.Token == "" || refusal.Condition != amqp.ErrCondUnauthorizedAccess {
		return err
	}
	if client.FailedTemporarily() {
		return fmt.Errorf("%s; %w", formatCondition(refusal), bearer.ErrUnverifiable)
	}
	hint := "the token may have expired, or be for another issuer or audience"
	if client.Mechanism() == sasl.Plain {
		hint += ", or the listener may have no tokenIssuer"
	}
	return fmt.Errorf("%s; %s; qdstat --failures shows the cause to an administrator", formatCondition(refusal), hint)
}

// A renewal is the state of a wire that renews its token. wire.mu guards it.
type renewal struct {
	source *bearer.Source     // nil if the token cannot change
	stop   context.CancelFunc // nil unless the renewer has started
	err    error              // of the last renewal that failed
}

// startRenewing sends each new token to the router until the connection ends. The reader calls it, with the lock held.
func (w *wire) startRenewing(theirs *amqp.Open) {
	source := w.renewal.source
	if source == nil {
		return
	}
	do := func(f func()) {
		w.mu.Lock()
		if w.err == nil && !w.conn.CloseSent() {
			f()
		}
		w.mu.Unlock()
		signal(w.wake)
	}
	if renewer := bearer.NewRenewer(w.conn, theirs, do); renewer != nil {
		var ctx context.Context
		ctx, w.renewal.stop = context.WithCancel(context.Background())
		w.running.Go(func() { renewer.Run(ctx, source, func(err error) { do(func() { w.renewal.err = err }) }) })
	}
}

// explain adds the last failed renewal to a close for an expired token.
func (r *renewal) explain(closed *remoteCloseError) error {
	if r.err == nil || closed.reason == nil || !strings.HasPrefix(closed.reason.Description, bearer.ErrExpired.Error()) {
		return closed
	}
	return fmt.Errorf("%w; a renewal had failed: %v", closed, r.err)
}
