package manage

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"

	"qdrouter/config"
	"qdrouter/internal/safetext"
	"qdrouter/internal/tools/report"
	"qdrouter/management/client"
)

// leaderTypes are the entity types of which a cluster's followers have no entities.
var leaderTypes = []string{"queue", "topic", "subscription", "replicationSource", "replicationBridge"}

func (t *Task) needsLeader() bool {
	return slices.ContainsFunc(leaderTypes, func(name string) bool { return config.LongName(name) == t.opts.Type })
}

// WithRedirect adds the leader's router to the error of an operation on a queue or the like, if the operation may have failed
// because the agent's router is a cluster follower. It returns any other error unchanged.
func WithRedirect(ctx context.Context, agent *client.Agent, err error) error {
	refusal, ok := errors.AsType[*client.StatusError](err)
	if !ok {
		return err
	}
	redirects, _ := report.Redirects(ctx, agent) // the operation's own error matters more
	for _, r := range redirects {
		if refusal.Status == client.StatusNotFound || strings.Contains(refusal.Description, r.Refusal) {
			err = fmt.Errorf("%w. %s", err, r.Advice)
		}
	}
	return err
}

// noteRedirects explains an empty result at a cluster follower.
func noteRedirects(ctx context.Context, agent *client.Agent, notes io.Writer) {
	redirects, _ := report.Redirects(ctx, agent) // the query itself has succeeded
	for _, r := range redirects {
		fmt.Fprintln(notes, safetext.EscapeLines(r.Advice))
	}
}
