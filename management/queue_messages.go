package management

import (
	"qdrouter/address"
	"qdrouter/amqp"
	"qdrouter/broker"
	"qdrouter/broker/queue"
	"qdrouter/config"
	"qdrouter/internal/queuelink"
)

// This file has the operations that remove or move a queue's messages.

// A messageRequest is a request for some of a queue's messages.
type messageRequest struct {
	*Request
	broker    *broker.Broker
	queue     string
	selection broker.Selection
	args      map[string]any
}

// messageOp builds an operation on a selection of the messages of a queue, or of a topic's retained values.
func messageOp(op string, do func(*Agent, messageRequest) (any, error)) coreOp {
	return func(a *Agent, k *entityKind, req *Request) (any, error) {
		body, _ := req.bodyMap(false)
		for _, name := range append([]string{"count", "origin"}, selectionArguments...) {
			if _, misplaced := body[name]; misplaced && !req.has(name) && op != "BROWSE" { // the operation would take all messages
				return nil, badRequest("'%s' is in the body of the request, but arguments belong in its application properties", name)
			}
		}
		run := func(b *broker.Broker, name string, args map[string]any) (any, error) {
			from, _ := args["from"].(int64)
			position, _ := args["position"].(int64)
			s := broker.Selection{From: queue.Seq(from), Position: queue.Seq(position)}
			s.Selector, _ = args["selector"].(string)
			s.Fingerprint, _ = args["fingerprint"].(string)
			s.Limited = s.Selector != "" && tenantSpace(req) != ""
			return do(a, messageRequest{req, b, name, s, args})
		}
		args, err := parseArguments(k, op, req)
		if err != nil {
			return nil, err
		}
		q, b, err := a.findQueue(req)
		if err == nil {
			return run(b, q.Definition.Name, args)
		}
		t, b, noTopic := a.findTopic(a.kindOf(longTopic), req)
		switch reply, isForValues := repliesWithoutValues[op]; {
		case noTopic != nil || !t.Definition.Topic.Retain || !isForValues:
			return nil, err
		case t.retained == 0:
			if primary := a.core.OtherPrimary(t.broker, address.Plain(t.Definition.Name)); primary != "" {
				id, name := primary.Names()
				return nil, badRequest("The retained values of the topic '%s' are at its primary broker: send the request to router %s, for the identity '%s/%s'",
					t.Definition.Name, id, name, t.Definition.Name)
			}
			return reply, nil
		}
		return run(b, queuelink.RetainedName(t.Definition.Name), args)
	}
}

// repliesWithoutValues has the operations that take a topic's name for its retained values, and their replies if it has none.
var repliesWithoutValues = map[string]any{"BROWSE": amqp.List{}, "PURGE": amqp.Map{{Key: "purged", Value: int64(0)}}}

// selectionArguments are the names of the arguments that choose among a queue's messages: those of PURGE, except count.
var selectionArguments = func() (names []string) {
	for _, a := range config.TypeByName("queue").Arguments["PURGE"] {
		if a.Name != "count" {
			names = append(names, a.Name)
		}
	}
	return names
}()

func purgeQueue(_ *Agent, r messageRequest) (any, error) {
	n, err := r.broker.PurgeSelected(r.queue, r.selection, countArgument(r.args))
	switch {
	case err == nil:
		return amqp.Map{{Key: "purged", Value: int64(n)}}, nil
	case r.selection == broker.Selection{}:
		return nil, stoppedAfter("purged", n, internalError("%s", oneLine(err)))
	}
	return nil, stoppedAfter("purged", n, badRequest("%s", oneLine(err)))
}

func moveMessages(_ *Agent, r messageRequest) (any, error) {
	to := r.args["to"].(string)
	if _, there := r.broker.QueueAt(to); !there {
		return nil, badRequest("There is no queue '%s' to move to", to)
	}
	var n, dropped int
	var err error
	if consents(r.args) {
		n, dropped, err = r.broker.MoveDropping(tenantSpace(r.Request), r.queue, to, r.selection, countArgument(r.args))
	} else {
		n, err = r.broker.MoveSelected(tenantSpace(r.Request), r.queue, to, r.selection, countArgument(r.args))
	}
	if err != nil {
		return nil, stoppedAfter("moved", n, brokerRefusal(err))
	}
	return withDropped(amqp.Map{{Key: "moved", Value: int64(n)}}, dropped), nil
}

// withDropped adds to a reply how many messages the request has dropped, if any.
func withDropped(reply amqp.Map, dropped int) amqp.Map {
	if dropped == 0 {
		return reply
	}
	return append(reply, amqp.MapEntry{Key: "dropped", Value: int64(dropped)})
}

// replayDeadLetters answers REPLAY. It fails if every dead letter was skipped, so that a script does not take that for success.
func replayDeadLetters(_ *Agent, r messageRequest) (any, error) {
	origin, _ := r.args["origin"].(string)
	done, err := r.broker.Replay(r.queue, broker.ReplayOptions{Most: countArgument(r.args), Origin: origin, Space: tenantSpace(r.Request), Only: r.selection,
		MayDrop: consents(r.args),
		Allowed: func(origin string) bool {
			return !r.requester.Confined() || checkOwnAddress(r.Request, "queue", origin) == nil
		}})
	if done.NeedsConsent {
		done.Reason += howToConsent
	}
	switch {
	case err != nil:
		return nil, stoppedAfter("replayed", done.Count, badRequest("%s", oneLine(err)))
	case done.Count == 0 && done.Skipped > 0:
		return nil, badRequest("No message of the queue '%s' was replayed (%d skipped): %s", r.queue, done.Skipped, done.Reason)
	case done.Count == 0 && r.selection.Position != 0:
		return nil, badRequest("The message at position %d does not come from the queue '%s'", r.selection.Position, origin)
	}
	return withDropped(amqp.Map{{Key: "replayed", Value: int64(done.Count)}, {Key: "skipped", Value: int64(done.Skipped)}, {Key: "reason", Value: orNull(done.Reason)}}, done.Dropped), nil
}

// countArgument returns the count argument of an operation, or 0, meaning all messages, if it is absent.
func countArgument(args map[string]any) int {
	if n, ok := args["count"].(int64); ok {
		return int(n)
	}
	return 0
}
