package bench

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"

	"qdrouter/internal/base/safetext"
	"qdrouter/management/client"
	"qdrouter/tools/cli"
	"qdrouter/tools/load"
	diagnosis "qdrouter/tools/report"
)

// A freshAddress is a name that only one run uses. Any queue or topic with that name is therefore
// the run's own, whether the run or a template has created it.
type freshAddress struct {
	name      string // as routers read the address, without a scheme or a leading slash
	home      agent  // the agent that creates and deletes the queue
	receivers *agent // the agent of the router at --receiver-bus, or nil

	stores    *load.Stores
	isCreated bool // the run has asked for the queue, and was not refused
	wasFound  bool // the home agent knew the queue or topic while the links were attached
}

// An agent is the management agent of a router, and a connection that reaches it.
type agent struct {
	conn    *client.Conn
	address string
	options *cli.Connection // the options that select this agent, for a suggested command
}

const typePrefix = "org.apache.qpid.dispatch."

func (a *freshAddress) createQueue(ctx context.Context, durable bool) error {
	agent, err := a.home.conn.Open(ctx, a.home.address)
	if err != nil {
		return err
	}
	defer agent.Close()
	// An interrupt waits for the answer, so that the deletion cannot overtake the creation.
	created, err := agent.Create(context.WithoutCancel(ctx), typePrefix+"queue", a.name, client.Map{{Key: "durable", Value: durable}})
	_, isRefused := errors.AsType[*client.StatusError](err)
	a.isCreated = !isRefused
	if attributes, ok := created.(client.Map); ok && !slices.Contains(attributes, client.Entry{Key: "durable", Value: durable}) {
		return errors.New("--durable needs a broker that stores its queues on disk")
	}
	return err
}

func (a *freshAddress) isAttachedToStore() bool {
	return a.stores.AtSenders.Load() || a.stores.AtReceivers.Load()
}

// inspect runs while the links are attached, and before anything is sent. It refuses a topic unless
// allowTopic is set, because a fresh name does not keep messages from wildcard subscriptions.
func (a *freshAddress) inspect(ctx context.Context, allowTopic bool) error {
	if a.isAttachedToStore() && !a.isCreated {
		found, _ := a.home.request(ctx, a.name, func(agent *client.Agent, store client.Selector) error {
			_, err := agent.Read(ctx, store)
			return err
		})
		a.wasFound = found // remove reports an agent that cannot be used
	}
	if a.stores.HasTopic.Load() && !allowTopic {
		return fmt.Errorf("%s is a topic, so other applications' wildcard subscriptions would get the messages of bench, and could fill up. "+
			"Nothing was sent. Use --queue or another --address-prefix, or add --allow-shared if no such subscription matches", a.name)
	}
	return nil
}

// remove deletes the queue or topic with its messages, and returns an error if one may remain.
// hasDelivered says that a message has arrived, so that the receivers have no store of their own.
func (a *freshAddress) remove(ctx context.Context, hasDelivered bool) error {
	if !a.isCreated && !a.isAttachedToStore() {
		return nil
	}
	kind := "queue"
	if a.stores.HasTopic.Load() {
		kind = "topic"
	}
	deleted, err := a.home.delete(ctx, kind, a.name)
	if a.receivers != nil && a.stores.AtReceivers.Load() && !(hasDelivered && (deleted || err != nil)) {
		deletedThere, errThere := a.receivers.delete(ctx, kind, a.name)
		if errThere != nil {
			err = errors.Join(err, fmt.Errorf("--receiver-bus: %w", errThere))
		}
		deleted = deleted || deletedThere
	}
	// A store that the agent once knew, and now does not, has ended by its lifetime policy.
	if err != nil || deleted || a.isCreated || a.wasFound {
		return err
	}
	return fmt.Errorf("%s was not deleted: the router's management does not know this queue or topic, which may be behind a link route. "+
		"Delete it at its broker, unless it deletes itself", a.name)
}

// delete deletes the queue or topic, and reports whether there was one. kind is the type that an error suggests to delete.
func (a agent) delete(ctx context.Context, kind, name string) (deleted bool, err error) {
	deleted, err = a.request(ctx, name, func(agent *client.Agent, store client.Selector) error {
		return agent.Delete(ctx, store, client.Entry{Key: "ifEmpty", Value: false})
	})
	if err != nil {
		return false, fmt.Errorf("%s was not deleted: %w\nTo delete it, run: %s", name, err, a.deleteCommand(kind, name))
	}
	return deleted, nil
}

// deleteCommand returns the command with which the user can delete the queue or topic at this agent.
func (a agent) deleteCommand(kind, name string) safetext.Command {
	command := safetext.NewCommand("qdmanage", "delete", "--type", kind).Option("--name", name).Words("ifEmpty=no")
	if router := cmp.Or(a.options.Router, a.options.EdgeRouter); router != "" {
		command = command.At(router, a.options.Router == "")
	}
	bus := a.options.Bus()
	if path := a.conn.Options().URL.Address; bus != "" && path != "" {
		bus += "/" + path // the path of a URL selects an agent too
	}
	return diagnosis.Connected(command, bus, a.options.Login())
}

// request calls send for the queue with that name, and for the topic if there is no such queue. It
// reports whether a request has succeeded.
func (a agent) request(ctx context.Context, name string, send func(*client.Agent, client.Selector) error) (found bool, err error) {
	conn := a.conn
	if conn.Err() != nil { // the router may have restarted
		conn, err = client.Dial(ctx, conn.Options())
		if err != nil {
			return false, err
		}
		defer conn.Close()
	}
	opened, err := conn.Open(ctx, a.address)
	if err != nil {
		return false, err
	}
	defer opened.Close()
	for _, kind := range []string{"queue", "topic"} {
		err := send(opened, client.Selector{Type: typePrefix + kind, Name: name})
		if status, ok := errors.AsType[*client.StatusError](err); !ok || status.Status != client.StatusNotFound {
			return err == nil, err
		}
	}
	return false, nil
}
