package manage

// This file sends the requests of create and update, for one entity or for a list (MG 12.5).

import (
	"context"
	"io"
	"slices"
	"time"

	"qdrouter/config"
	"qdrouter/management/client"
)

// maxInFlight is the most requests of a list that lack a reply. It covers a round trip of about 100 ms,
// and is far below what an agent forwards for one user or lets wait (docs/reference/details/limits.md).
const maxInFlight = 100

// A reply that takes slowReply or longer halves the number of requests in flight. The agent's own time
// limits, such as that for a forwarded request, include the wait behind the earlier requests.
const slowReply = 2 * time.Second

// nextWindow returns how many requests may be in flight after a reply that has taken that long.
func nextWindow(window int, took time.Duration) int {
	if took >= slowReply {
		return max(window/2, 1)
	}
	return min(window+1, maxInFlight)
}

// A change is a create or an update, which can be applied to many entities.
type change struct {
	done  string // the verb for reports, such as "created"
	start func(context.Context, client.Map) (client.Pending[any], error)
	// pipelinedName returns an entity's name if its request may be in flight together with others of
	// that kind, and otherwise "". It is nil if no request may.
	pipelinedName func(client.Map) string
}

// creation returns the change of create. Only queues and topics that name no other address are
// pipelined, because the agent places related ones by those that exist (MG 9.2). Any other entity may
// restrict access, or rely on one that does, so nothing may be sent while it could still be refused.
func (t *Task) creation(agent *client.Agent, notes io.Writer) change {
	return change{
		done: "created",
		start: func(ctx context.Context, attributes client.Map) (client.Pending[any], error) {
			s := t.selectorFor(attributes)
			pending, err := agent.StartCreate(ctx, s.Type, s.Name, attributes)
			return func(ctx context.Context) (any, error) {
				reply, err := pending(ctx)
				noteWarning("created", reply, notes)
				t.warnOfOtherIdentity(reply, notes)
				return reply, err
			}, err
		},
		pipelinedName: func(attributes client.Map) string {
			s := t.selectorFor(attributes)
			if (s.Type != config.LongName("queue") && s.Type != config.LongName("topic")) || slices.ContainsFunc(attributes, namesAddress) {
				return ""
			}
			return s.Name
		},
	}
}

// namesAddress reports whether an attribute of a queue or topic relates it to another address.
func namesAddress(e client.Entry) bool {
	text, _ := e.Value.(string)
	return text != "" && slices.Contains(config.DestinationAttributes, e.Key)
}

// update returns the change of update.
func (t *Task) update(agent *client.Agent, notes io.Writer) change {
	return change{done: "updated", start: func(ctx context.Context, attributes client.Map) (client.Pending[any], error) {
		reply, err := agent.Update(ctx, t.selectorFor(attributes), coerceBooleans(attributes))
		noteWarning("updated", reply, notes)
		return func(context.Context) (any, error) { return reply, err }, nil
	}}
}

// apply changes one entity, and returns the body of the reply.
func (c change) apply(ctx context.Context, attributes client.Map) (any, error) {
	pending, err := c.start(ctx, expandType(attributes))
	if err != nil {
		return nil, err
	}
	return pending(ctx)
}

// A sentRequest is a request whose result has not been taken yet.
type sentRequest struct {
	name    string // see change.pipelinedName
	pending client.Pending[any]
	sentAt  time.Time
}

// applyAll changes the entities of a list in order, and returns the bodies of the replies. It stops
// sending at a failure or when ctx ends, and then still takes the results of the requests in flight:
// after the end of ctx, for at most [client.Grace].
func (c change) applyAll(ctx context.Context, list []any) ([]any, *listFailure) {
	waiting, stopWaiting := client.WithGrace(ctx)
	defer stopWaiting()
	results := make([]any, 0, len(list))
	var failure listFailure
	var inFlight []sentRequest
	// The first queue or topic is sent alone, because the cause of its refusal, such as a missing right
	// or a list that was applied before, is likely to apply to all.
	window := 1
	takeOldest := func() {
		oldest := inFlight[0]
		inFlight = inFlight[1:]
		reply, err := oldest.pending(waiting)
		results = append(results, reply)
		switch {
		case err != nil:
			failure.add(len(results), err)
			if client.Class(err) == "Timeout" { // each of the other requests would take as long again
				stopWaiting()
			}
		case oldest.name != "":
			window = nextWindow(window, time.Since(oldest.sentAt))
		}
	}
	var sendErr error
	for _, item := range list {
		attributes, isMap := item.(client.Map)
		attributes = expandType(attributes)
		name := ""
		if isMap && c.pipelinedName != nil {
			name = c.pipelinedName(attributes)
		}
		for len(inFlight) > 0 && (len(inFlight) >= window || mustWait(name, inFlight)) {
			takeOldest()
		}
		if sendErr = ctx.Err(); sendErr != nil || failure.err != nil {
			break
		}
		if !isMap {
			sendErr = client.Failf("ValueError", "stdin is not a JSON map or list of maps")
			break
		}
		var pending client.Pending[any]
		if pending, sendErr = c.start(ctx, attributes); sendErr != nil {
			break
		}
		inFlight = append(inFlight, sentRequest{name, pending, time.Now()})
	}
	for len(inFlight) > 0 {
		takeOldest()
	}
	failure.sent = len(results)
	if failure.err == nil {
		failure.first, failure.err = failure.sent+1, sendErr
	}
	if failure.err != nil {
		return nil, &failure
	}
	return results, nil
}

// mustWait reports whether the request with that pipelinedName depends on the result of one in flight.
func mustWait(name string, inFlight []sentRequest) bool {
	return name == "" || slices.ContainsFunc(inFlight, func(r sentRequest) bool { return r.name == "" || r.name == name })
}
