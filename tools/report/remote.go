package report

import (
	"context"
	"errors"
	"fmt"

	routing "qdrouter/address"
	"qdrouter/config"
	"qdrouter/internal/access"
	"qdrouter/management/client"
)

// This file lists the queues, topics or subscriptions of the other routers, through the agent of one (MG 9.1).

// Remote is the result of a query at the other routers.
type Remote struct {
	Self    string // the agent's own router; "" if it has no broker, or only a follower
	Tables  []RemoteTable
	Missing []string // a sentence for each broker whose entities are not in Tables
}

// A RemoteTable has the entities of one router.
type RemoteTable struct {
	*client.Table
	Router string
}

// selectsRouter reports whether the address of an agent names its router, as with the options -r and -d.
func selectsRouter(agent string) bool { return access.NamesRouter(routing.NameOf(agent)) }

// networkBrokers returns the reply to GET-ROUTERS, which is empty for Qpid Dispatch.
func networkBrokers(ctx context.Context, agent *client.Agent) ([]client.Map, error) {
	reply, err := agent.Invoke(ctx, "GET-ROUTERS", client.Map{{Key: "type", Value: config.LongName("queue")}}, nil)
	if _, refused := errors.AsType[*client.StatusError](err); refused {
		return nil, nil
	}
	return mapsIn(reply), err
}

func isSet(m client.Map, key string) bool {
	v, _ := m.Get(key)
	return v == true
}

// Forwards reports whether the agent knows a broker, and forwards requests about queues.
func Forwards(ctx context.Context, agent *client.Agent) bool {
	brokers, _ := networkBrokers(ctx, agent) // the caller has a more important error
	return len(brokers) > 0
}

// BrokerRouters returns the routers that have a broker, and whether each one's brokers are all online. It is empty after an error.
func BrokerRouters(ctx context.Context, agent *client.Agent) map[string]bool {
	brokers, _ := networkBrokers(ctx, agent)
	isOnline := map[string]bool{}
	for _, b := range brokers {
		others, isListed := isOnline[b.Text("router")]
		isOnline[b.Text("router")] = isSet(b, "online") && (others || !isListed)
	}
	return isOnline
}

// QueryRemote queries the other routers that have a broker. A positive limit caps the rows, of which the caller has some already.
func QueryRemote(ctx context.Context, agent *client.Agent, entityType string, attributes []string, limit, rows int) (r Remote, err error) {
	brokers, err := networkBrokers(ctx, agent)
	asked := map[string]bool{}
	for _, b := range brokers {
		id := b.Text("router")
		if isSet(b, "local") {
			r.Self = id
		}
		switch {
		case !isSet(b, "online"):
			r.Missing = append(r.Missing, fmt.Sprintf("The list lacks broker %s of router %s, which is offline", b.Text("broker"), id))
		case asked[id] || id == r.Self:
		case limit > 0 && rows >= limit:
			asked[id] = true
			r.Missing = append(r.Missing, fmt.Sprintf("The list lacks router %s, because it has reached --limit", id))
		default:
			asked[id] = true
			t, err := agent.At(id).Query(ctx, entityType, attributes, max(0, limit-rows))
			if refusal, ok := errors.AsType[*client.StatusError](err); ok {
				r.Missing = append(r.Missing, fmt.Sprintf("The list lacks router %s: %s", id, refusal.Description))
			} else if err != nil && client.Class(err) == "Timeout" && ctx.Err() == nil {
				r.Missing = append(r.Missing, fmt.Sprintf("The list lacks router %s, which did not answer in time", id))
			} else if err != nil {
				return r, err
			} else {
				r.Tables, rows = append(r.Tables, RemoteTable{t, id}), rows+t.Len()
			}
		}
	}
	return r, err
}
