package bench

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync/atomic"

	"qdrouter/management/client"
)

// A freshAddress is a name that only one run uses. Any queue or topic with that name is therefore
// the run's own, whether the run or a template has created it.
type freshAddress struct {
	name         string
	conn         *client.Conn
	agentAddress string
	stores       atomic.Bool // a queue or topic with the name may exist
}

const typePrefix = "org.apache.qpid.dispatch."

func (a *freshAddress) createQueue(ctx context.Context, durable bool) error {
	agent, err := a.conn.Open(ctx, a.agentAddress)
	if err != nil {
		return err
	}
	defer agent.Close()
	// An interrupt waits for the answer, so that the deletion cannot overtake the creation.
	created, err := agent.Create(context.WithoutCancel(ctx), typePrefix+"queue", a.name, client.Map{{Key: "durable", Value: durable}})
	_, isRefused := errors.AsType[*client.StatusError](err)
	a.stores.Store(!isRefused)
	if attributes, ok := created.(client.Map); ok && !slices.Contains(attributes, client.Entry{Key: "durable", Value: durable}) {
		return errors.New("--durable needs a broker that stores its queues on disk")
	}
	return err
}

// remove deletes the queue or topic with its messages, and returns an error if one may remain.
func (a *freshAddress) remove(ctx context.Context) error {
	if !a.stores.Load() {
		return nil
	}
	kind, err := a.delete(ctx)
	if err != nil {
		return fmt.Errorf("%s was not deleted: %w\nTo delete it, run: qdmanage delete --type %s --name %[1]s ifEmpty=no", a.name, err, kind)
	}
	return nil
}

// delete deletes the queue, or else the topic. It returns the type that it has tried last.
func (a *freshAddress) delete(ctx context.Context) (kind string, err error) {
	conn := a.conn
	if conn.Err() != nil { // the router may have restarted
		conn, err = client.Dial(ctx, conn.Options())
		if err != nil {
			return "queue", err
		}
		defer conn.Close()
	}
	agent, err := conn.Open(ctx, a.agentAddress)
	if err != nil {
		return "queue", err
	}
	for _, kind := range []string{"queue", "topic"} {
		err := agent.Delete(ctx, client.Selector{Type: typePrefix + kind, Name: a.name}, client.Entry{Key: "ifEmpty", Value: false})
		if status, ok := errors.AsType[*client.StatusError](err); !ok || status.Status != client.StatusNotFound {
			return kind, err
		}
	}
	return "", nil
}
