package broker

import (
	"cmp"
	"fmt"
	"strings"

	"qdrouter/amqp"
	"qdrouter/broker/queue"
	"qdrouter/internal/queuelink"
)

// A durable or shared subscription with a client id belongs to a user, because any client can state
// any client id (QUEUE 7.10). The owner is part of the definition, so it moves with the subscription
// to followers, backups and other sites.

// mayHaveOwner reports whether s is a subscription that clients find by their client id.
func mayHaveOwner(s *queue.Subscription) bool {
	return s.Client != "" && (s.Durable || s.Shared) && !s.Declared
}

func (s *subscription) owner() queuelink.Owner { return queuelink.Owner(s.n.q.Definition.Access.User) }

// asOwner returns the client that attaches with a, as the owner of a subscription.
func (c *conn) asOwner(k *core, a *amqp.Attach) queuelink.Owner {
	var site string
	if _, forClient := c.brokerAddress(k, a); forClient {
		site = queuelink.ParseSite(a.Properties)
	}
	return queuelink.OwnerOf(c.userOf(k, a), site)
}

// checkOwner returns why the client that attaches with a may not use, replace or end the
// subscription, or nil. It logs one refusal a minute for each topic.
func (s *subscription) checkOwner(k *core, c *conn, a *amqp.Attach) *amqp.Error {
	var stated queuelink.Subscriber
	if _, forClient := c.brokerAddress(k, a); forClient {
		stated = queuelink.ParseSubscriber(a.Properties)
	} else if c.supervisor != nil {
		stated.Listed = c.supervisor.ListsClientID()
	}
	client, own := c.asOwner(k, a), &s.n.q.Definition.Subscription
	err := s.owner().Check(client, stated, own.Client, own.Name)
	if t := s.topic; err != nil && k.elapsed >= t.nextOwnerLog {
		t.nextOwnerLog = k.elapsed + 60_000
		k.opts.Logf("the subscription %q belongs to %q, so user %q is refused: to allow that, update the subscription's user, or list its client id in clientIds",
			s.n.q.Definition.Name, s.owner(), cmp.Or(client.String(), "anonymous"))
	}
	return err
}

// ownerFor returns the owner of the subscription s that a client creates or attaches to. old is the
// subscription that has its name so far, or nil.
func ownerFor(s *queue.Subscription, old *node, client queuelink.Owner) queuelink.Owner {
	switch {
	case !mayHaveOwner(s):
		return ""
	case old != nil:
		return old.subscription.owner().After(client)
	}
	return client
}

// setOwner proposes to give the subscription another owner.
func (s *subscription) setOwner(k *core, owner queuelink.Owner) error {
	d := *s.n.q.Definition
	d.Access.User = string(owner)
	_, err := s.n.update(k, d)
	s.n.schedule(k)
	return err
}

// SetSubscriptionUser gives a client's subscription to a user, in the form that management shows. Without a user, it goes to the
// next one who attaches. Its consumers stay attached.
func (b *Broker) SetSubscriptionUser(name, user string) error {
	return b.executeOnQueue(name, func(k *core, n *node) error {
		switch {
		case !mayHaveOwner(&n.q.Definition.Subscription):
			return fmt.Errorf("%q has no user: it is not a durable or shared subscription with a client id", name)
		case strings.HasSuffix(strings.TrimRight(user, " "), " at site"):
			return fmt.Errorf("the user %q names no site: write NAME at site LOGIN, or only NAME", user)
		case n.role != queue.Live:
			return fmt.Errorf("the subscription %q is live at another site: change its user there", name)
		}
		return n.subscription.setOwner(k, queuelink.ParseOwner(user))
	})
}
