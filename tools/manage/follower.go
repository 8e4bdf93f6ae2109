package manage

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"

	"qdrouter/config"
	"qdrouter/internal/base/safetext"
	"qdrouter/management/client"
	"qdrouter/tools/report"
)

// leaderTypes are the entity types of which a cluster's followers have no entities.
var leaderTypes = []string{"queue", "topic", "subscription", "replicationSource", "replicationBridge"}

func (t *Task) needsLeader() bool {
	return slices.ContainsFunc(leaderTypes, func(name string) bool { return config.LongName(name) == t.opts.Type })
}

// WithRedirect rewords the error of an operation on a queue or the like to name the leader's router, if the operation may have failed
// because the agent's router is a cluster follower. It keeps the status, and returns any other error unchanged.
func WithRedirect(ctx context.Context, agent *client.Agent, err error) error {
	refusal, ok := errors.AsType[*client.StatusError](err)
	if !ok {
		return err
	}
	redirects, _ := report.Redirects(ctx, agent) // the operation's own error matters more
	text := redirectedText(refusal, redirects)
	if text == refusal.Description {
		return err
	}
	return &client.StatusError{Status: refusal.Status, Description: strings.Replace(err.Error(), refusal.Description, text, 1)}
}

// redirectedText returns the description of a refusal at a router with the given redirects.
func redirectedText(refusal *client.StatusError, redirects []report.Redirect) string {
	notFound := refusal.Status == client.StatusNotFound
	text := refusal.Description
	if notFound && len(redirects) > 0 {
		text += " at this router" // the request may have been meant for another of its brokers
	}
	for _, r := range redirects {
		switch {
		case notFound && r.Only, r.Refusal != "" && strings.Contains(refusal.Description, r.Refusal):
			return r.Advice
		case notFound:
			text += ". " + r.Advice
		}
	}
	return text
}

// noteRedirects explains an empty result at a cluster follower.
func noteRedirects(ctx context.Context, agent *client.Agent, notes io.Writer) {
	redirects, _ := report.Redirects(ctx, agent) // the query itself has succeeded
	for _, r := range redirects {
		fmt.Fprintln(notes, safetext.EscapeLines(r.Advice))
	}
}
