package management

import (
	"cmp"
	"errors"
	"maps"
	"slices"
	"time"

	"qdrouter/amqp"
	"qdrouter/broker"
	"qdrouter/broker/queue"
	"qdrouter/config"
	"qdrouter/management/internal/sections"
)

var longQueue = config.LongName("queue")

// A queueRow is a queue with the name of its broker.
type queueRow struct {
	broker string
	broker.QueueInfo
	now   time.Time
	node  broker.List    // has only this queue, for the attributes that are read on request
	names queueDirectory // nil in a row that is not shown
}

func (q *queueRow) identity() string { return q.broker + "/" + q.Definition.Name }

// secondsSince returns the age in seconds of a time given in Unix milliseconds, or 0 if that time is 0 or in the future.
func secondsSince(now time.Time, milliseconds int64) uint64 {
	if milliseconds == 0 {
		return 0
	}
	return uint64(max(0, now.UnixMilli()-milliseconds) / 1000)
}

var queueColumns = columns[queueRow]{
	"name":                func(q *queueRow) any { return q.Definition.Name },
	"identity":            func(q *queueRow) any { return q.identity() },
	"type":                func(*queueRow) any { return longQueue },
	"broker":              func(q *queueRow) any { return q.broker },
	"topic":               func(q *queueRow) any { return orNull(q.Definition.Subscription.Topic) },
	"waypoint":            func(q *queueRow) any { return q.Definition.Waypoint },
	"durable":             func(q *queueRow) any { return q.Definition.Durable },
	"maxCount":            func(q *queueRow) any { return q.Definition.MaxCount },
	"maxSize":             func(q *queueRow) any { return q.Definition.MaxSize },
	"limitPolicy":         func(q *queueRow) any { return config.LimitPolicy(&q.Definition) },
	"flowMode":            func(q *queueRow) any { return config.FlowMode(&q.Definition) },
	"flowStopCount":       func(q *queueRow) any { return q.Definition.FlowStopCount },
	"flowResumeCount":     func(q *queueRow) any { return q.Definition.FlowResumeCount },
	"flowStopSize":        func(q *queueRow) any { return q.Definition.FlowStopSize },
	"flowResumeSize":      func(q *queueRow) any { return q.Definition.FlowResumeSize },
	"priorities":          func(q *queueRow) any { return int32(max(1, q.Definition.Priorities)) },
	"maxDeliveryAttempts": func(q *queueRow) any { return int64(q.Definition.MaxDeliveryAttempts) },
	"deadLetterAddress":   func(q *queueRow) any { return orNull(q.Definition.DeadLetterAddress) },
	"expiryAddress":       func(q *queueRow) any { return orNull(q.Definition.ExpiryAddress) },
	"duplicateWindow":     func(q *queueRow) any { return int64(q.Definition.DuplicateWindow) },
	"generateQueueEvents": func(q *queueRow) any { return int32(q.Definition.Events) },
	"site":                func(q *queueRow) any { return config.Site(&q.Definition) },
	"replicaState":        func(q *queueRow) any { return orNull(string(q.Replica)) },
	"replicationBridge":   func(q *queueRow) any { return orNull(q.Definition.Feed.Bridge) },
	"lifetimePolicy":      func(q *queueRow) any { return config.LifetimePolicy(q.Definition.Lifetime) },

	"defaultTtl":                func(q *queueRow) any { return q.Definition.DefaultTTL },
	"maxTtl":                    func(q *queueRow) any { return q.Definition.MaxTTL },
	"redeliveryDelay":           func(q *queueRow) any { return int64(q.Definition.Backoff.Delay) },
	"redeliveryDelayMultiplier": func(q *queueRow) any { return config.RedeliveryDelayMultiplier(&q.Definition) },
	"maxRedeliveryDelay":        func(q *queueRow) any { return int64(q.Definition.Backoff.Max) },
	"persistAll":                func(q *queueRow) any { return q.Definition.PersistAll },
	"singleActiveConsumer":      func(q *queueRow) any { return q.Definition.SingleActiveConsumer },
	"countReleases":             func(q *queueRow) any { return config.CountReleases(&q.Definition) },
	"ackTimeout":                func(q *queueRow) any { return int64(q.Definition.AckTimeout) },
	"lastValueKey":              func(q *queueRow) any { return orNull(q.Definition.LastValueKey) },

	"msgDepth":           func(q *queueRow) any { return uint64(q.Count) },
	"byteDepth":          func(q *queueRow) any { return uint64(q.Size) },
	"unsettled":          func(q *queueRow) any { return uint64(q.Acquired) },
	"scheduledCount":     func(q *queueRow) any { return uint64(q.Scheduled) },
	"groupCount":         func(q *queueRow) any { return uint64(q.Groups) },
	"activeConsumer":     func(q *queueRow) any { return consumerMap(q.ActiveConsumer) },
	selectiveConsumers:   func(q *queueRow) any { return selectiveList(q.node.SelectiveConsumers()) },
	"consumerCount":      func(q *queueRow) any { return uint32(q.Consumers) },
	"producerCount":      func(q *queueRow) any { return uint32(q.Producers) },
	"oldestAgeSeconds":   func(q *queueRow) any { return secondsSince(q.now, q.Oldest) },
	"flowStopped":        func(q *queueRow) any { return q.FlowStopped },
	"flowStoppedCount":   func(q *queueRow) any { return q.FlowStoppedCount },
	"flowStoppedSeconds": func(q *queueRow) any { return secondsSince(q.now, q.StoppedSince) },
	"msgTotalEnqueues":   func(q *queueRow) any { return q.Enqueued },
	"msgTotalDequeues":   func(q *queueRow) any { return sum(q.Dequeued[:]) + q.Replaced },
	"byteTotalEnqueues":  func(q *queueRow) any { return q.EnqueuedSize },
	"byteTotalDequeues":  func(q *queueRow) any { return q.DequeuedSize },
	"acquires":           func(q *queueRow) any { return q.Acquires },
	"releases":           func(q *queueRow) any { return q.Releases },
	"discardsTtl":        func(q *queueRow) any { return q.Dequeued[queue.Expired] },
	"discardsRing":       func(q *queueRow) any { return q.Dequeued[queue.Displaced] },
	"discardsReplaced":   func(q *queueRow) any { return q.Replaced },
	"discardsOverflow":   func(q *queueRow) any { return q.Refused },
	"discardsPurge":      func(q *queueRow) any { return q.Dequeued[queue.Purged] },
	"deadLettered":       func(q *queueRow) any { return q.Dequeued[queue.DeadLettered] },
	"undeliverable":      func(q *queueRow) any { return q.Undeliverable },
	"deadLettersWaiting": func(q *queueRow) any { return uint64(q.DeadLettersWaiting) },
	"deadLetterWait":     func(q *queueRow) any { return orNull(q.DeadLetterWait) },
	"duplicates":         func(q *queueRow) any { return q.Duplicates },
	"annotationsDropped": func(q *queueRow) any { return q.AnnotationsDropped },
	"chargedTo":          func(q *queueRow) any { return orNull(q.ChargedTo) },

	"forwardTo":        func(q *queueRow) any { return orNull(q.Definition.Forward.To) },
	"forwardWait":      func(q *queueRow) any { return orNull(q.ForwardWait) },
	"forwardRouters":   (*queueRow).forwardRouters,
	"forwardRejected":  func(q *queueRow) any { return uint64(q.ForwardRejected) },
	"forwardRejection": func(q *queueRow) any { return orNull(q.ForwardRejection) },

	"problems": func(q *queueRow) any { return findingList(q.node.Findings()) },
	"account":  func(q *queueRow) any { return accountMap(q.node.Account()) },
}

func sum(list []uint64) (n uint64) {
	for _, x := range list {
		n += x
	}
	return n
}

// brokers lists the broker entities in creation order.
func (a *Agent) brokers() (list []*config.Entity) {
	for _, e := range a.entities.brokers {
		list = append(list, e.config)
	}
	return list
}

// brokersFor lists the brokers that a requester sees.
func (a *Agent) brokersFor(from viewer) []*config.Entity {
	return slices.DeleteFunc(a.brokers(), func(e *config.Entity) bool { return !from.sees(e.Str("name")) })
}

func (from viewer) sees(broker string) bool { return from.broker == "" || from.broker == broker }

var queueType = nodeType[queueRow]{broker.AllKinds &^ broker.KindTopic, queueColumns, readQueueRows}

func readQueueRows(a *Agent, broker string, nodes broker.List) []queueRow {
	rows, now := make([]queueRow, nodes.Len()), a.now()
	for i, info := range nodes.Queues() {
		rows[i] = queueRow{broker, info, now, nodes.Slice(i, i+1), a.core}
	}
	return rows
}

// findQueue finds the queue that a request selects, by identity or by name. A name must be unique across the brokers.
func (a *Agent) findQueue(req *Request) (*queueRow, *broker.Broker, error) {
	key, err := selectorKey(req)
	if err != nil {
		return nil, nil, err
	}
	found := queueType.find(a, req.viewer(), key, req.text(key))
	if len(found) == 0 {
		for _, e := range a.brokers() {
			if b := a.server.Broker(e.Str("name")); b != nil && b.Where() != nil && a.server.Cluster(e.Str("name")) == nil {
				return nil, nil, notFound("There is no available queue '%s': %s", req.text(key), oneLine(b.Where()))
			}
		}
	}
	q, err := queueType.onlyOne(found, "queue", req.text(key))
	if err != nil {
		return nil, nil, err
	}
	return q, a.server.Broker(q.broker), nil
}

// queueOp builds an operation on a queue. It calls do with the queue that the request selects and with the parsed arguments.
func queueOp(op string, do func(a *Agent, b *broker.Broker, q *queueRow, args map[string]any) (any, error)) coreOp {
	return func(a *Agent, k *entityKind, req *Request) (any, error) {
		args, err := parseArguments(k, op, req)
		if err != nil {
			return nil, err
		}
		q, b, err := a.findQueue(req)
		if err != nil {
			return nil, err
		}
		return do(a, b, q, args)
	}
}

func readQueue(a *Agent, k *entityKind, req *Request) (any, error) {
	q, _, err := a.findQueue(req)
	if err != nil {
		return nil, err
	}
	return queueMap(k, *q), nil
}

// queueMap returns a queue's attributes as the body of a reply.
func queueMap(k *entityKind, q queueRow) amqp.Map {
	return columnMap(k, &snapshot[queueRow]{[]queueRow{q}, queueColumns}, 0)
}

// createQueue answers CREATE: it creates the queue with its waypoint, and the default broker if the router has none.
func createQueue(a *Agent, k *entityKind, req *Request) (any, error) {
	e, err := a.requestedEntity(k, req)
	if err != nil {
		return nil, err
	}
	if _, err := a.assignBroker(e); err != nil {
		return nil, err
	}
	if q, there := a.server.Broker(e.Str("broker")).QueueAt(e.Str("name")); there {
		return nil, badRequest("The queue '%s' already exists", q.Definition.Name)
	}
	if err := cmp.Or(a.checkDiscardLoops(e), a.checkForwardLoop(req, e), a.checkTargetsAreHere(req, e), a.checkMeaning(req, e)); err != nil {
		return nil, err
	}
	if err := a.declareQueue(e, payerOf(req)); err != nil {
		return nil, err
	}
	reply, err := readQueue(a, k, &Request{Properties: amqp.Map{{Key: "identity", Value: e.Str("broker") + "/" + e.Str("name")}}})
	return a.warnOfAbsentTargets(e, a.warnIfVolatile(e, reply)), err
}

// warnIfVolatile adds a warning to the reply to a CREATE that asks a router for development for
// durability. Any other router stores the entity or refuses it. reply may be nil.
func (a *Agent) warnIfVolatile(e *config.Entity, reply any) any {
	if reply == nil || !e.Bool("durable") || a.entity("broker/"+e.Str("broker")).config.HasStore() {
		return reply
	}
	return withWarning(reply.(amqp.Map), "it is not durable: a router for development keeps its queues in memory")
}

// withWarning adds a text to the key warning of a reply's body.
func withWarning(body amqp.Map, text string) amqp.Map {
	for i, entry := range body {
		if entry.Key == "warning" {
			body[i].Value = scalarText(entry.Value) + "; and " + text
			return body
		}
	}
	return append(body, amqp.MapEntry{Key: "warning", Value: text})
}

// requestedEntity validates a CREATE of a queue, source or bridge, and returns the entity.
func (a *Agent) requestedEntity(k *entityKind, req *Request) (*config.Entity, error) {
	attrs, err := req.bodyMap(true)
	if err != nil {
		return nil, err
	}
	name, err := propertyOrBody(attrs, "name", req.text("name"), func(s string) string { return s })
	if err != nil {
		return nil, err
	}
	if name == "" {
		return nil, badRequest("A %s needs a name, which is also its address", k.Name)
	}
	attrs["name"] = name
	delete(attrs, "type")
	if sections.IsListed(k.Name) {
		if err := takeForce(req, attrs); err != nil {
			return nil, err
		}
	}
	if err := config.CheckCreate(k.EntityType, attrs); err != nil {
		return nil, badRequest("%s", oneLine(err))
	}
	return a.normalize(k.EntityType, attrs)
}

// checkDiscardLoops applies config.CheckDiscardLoops to the queue or topic that a request describes, and logs the warnings.
func (a *Agent) checkDiscardLoops(e *config.Entity) error {
	d, err := a.definitionOf(e)
	if err != nil {
		return badRequest("%s", oneLine(err))
	}
	warnings, refusal := config.CheckDiscardLoops(e.Type, d, func(to string) *queue.Definition {
		if q, ok := a.server.Broker(e.Str("broker")).QueueAt(to); ok {
			return &q.Definition
		}
		return nil
	})
	if refusal != nil {
		return badRequest("%s", oneLine(refusal))
	}
	for _, w := range warnings {
		a.warningf("The queue %s/%s: %s: %s", e.Str("broker"), d.Name, w.Attr, w.Plain)
	}
	return nil
}

// declareQueue creates the queue that an entity describes, with its waypoint, and the default broker if the router has none. If the
// waypoint cannot be added, it deletes the queue again.
func (a *Agent) declareQueue(e *config.Entity, by payer) error {
	owner, err := a.assignBroker(e)
	if err != nil {
		return err
	}
	d, err := config.QueueDefinition(e, owner)
	if err != nil {
		return badRequest("%s", oneLine(err))
	}
	b := a.server.Broker(e.Str("broker"))
	if _, there := b.Queue(d.Name); there {
		return badRequest("The queue '%s' already exists", d.Name)
	}
	if err := b.CheckSettings(d); err != nil {
		return badRequest("%s", oneLine(err))
	}
	d.Forward.User = by.user
	if err := b.CreateFor(by.space, *d); err != nil {
		if refusal := quotaRefusal(err); refusal != nil {
			return refusal
		}
		a.followBroker(e.Str("broker"), d.Name)
		return internalError("%s", oneLine(err))
	}
	if d.Waypoint {
		if err := a.addWaypoint(e.Str("broker"), d); err != nil {
			a.deleteWaypoint(e.Str("broker"), d.Name)
			b.Delete(d.Name, false, false)
			return err
		}
	}
	return nil
}

// updateQueue answers UPDATE. Thresholds that are at their derived defaults follow changes to the limits.
func updateQueue(a *Agent, k *entityKind, req *Request) (any, error) {
	changes, err := req.bodyMap(true)
	if err != nil {
		return nil, err
	}
	q, b, err := a.findQueue(req)
	if err != nil {
		return nil, err
	}
	owner := a.entities.byIdentity["broker/"+q.broker].config
	delete(changes, "type")
	delete(changes, "identity")
	if err := takeForce(req, changes); err != nil {
		return nil, err
	}
	mayDrop, err := takeConsent(changes)
	if err != nil {
		return nil, err
	}
	was := config.QueueEntity(&q.Definition, owner)
	if err := config.CheckUpdate(was, changes); err != nil {
		return nil, badRequest("%s", oneLine(err))
	}
	attrs := maps.Clone(was.Attrs)
	for name := range was.Attrs {
		if !was.IsGiven(name) {
			delete(attrs, name)
		}
	}
	maps.Copy(attrs, changes)
	e, err := a.normalize(k.EntityType, attrs)
	if err != nil {
		return nil, err
	}
	if err := cmp.Or(a.checkDiscardLoops(e), a.checkForwardLoop(req, e), a.checkTargetsAreHere(req, e), a.checkNewRoute(req, &q.Definition, e)); err != nil {
		return nil, err
	}
	if err := a.updateOnRequest(req, b, q, e, mayDrop); err != nil {
		return nil, err
	}
	reply, err := readQueue(a, k, &Request{Properties: amqp.Map{{Key: "identity", Value: q.identity()}}})
	return a.warnOfAbsentTargets(e, reply), err
}

// updateOnRequest calls changeQueue for an UPDATE, which may consent to the loss of messages.
func (a *Agent) updateOnRequest(req *Request, b *broker.Broker, q *queueRow, e *config.Entity, mayDrop bool) error {
	update := b.UpdateFor
	if mayDrop {
		update = b.UpdateDropping
	}
	err := a.changeQueue(b, q, e, payerOf(req), update)
	if _, isLoss := errors.AsType[*broker.LossError](err); isLoss {
		return brokerRefusal(err)
	}
	return err
}

// changeQueue has update give q the settings of e, except the lifetime policy, and adds or deletes its waypoint to match. After an
// error, which may be a *broker.LossError, the waypoint is as before.
func (a *Agent) changeQueue(b *broker.Broker, q *queueRow, e *config.Entity, by payer, update func(string, queue.Definition) error) error {
	owner := a.entity("broker/" + q.broker).config
	d, err := config.QueueDefinition(e, owner)
	if err != nil {
		return badRequest("%s", oneLine(err))
	}
	d.Lifetime = q.Definition.Lifetime
	if err := b.CheckSettings(d); err != nil {
		return badRequest("%s", oneLine(err))
	}
	if d.Waypoint && q.Definition.Role == queue.Live { // addWaypoint is idempotent
		if err := a.addWaypoint(q.broker, d); err != nil {
			a.followBroker(q.broker, d.Name)
			return err
		}
	}
	d.Forward.User = by.user
	if err := update(by.space, *d); err != nil {
		a.followBroker(q.broker, d.Name)
		if _, isLoss := errors.AsType[*broker.LossError](err); isLoss {
			return err
		}
		if refusal := quotaRefusal(err); refusal != nil {
			return refusal
		}
		return badRequest("%s", oneLine(err))
	}
	if !d.Waypoint {
		a.followBroker(q.broker, d.Name)
	}
	return nil
}

// quotaRefusal returns the answer to a request that a broker has refused at a quota, and nil for any other error.
func quotaRefusal(err error) error {
	var limit *amqp.Error
	if errors.As(err, &limit) && limit.Condition == amqp.ErrCondResourceLimitExceeded {
		return &statusError{statusForbidden, limit.Description}
	}
	return nil
}

// deleteQueue answers DELETE: it deletes the queue and its waypoint, subject to the arguments ifUnused and ifEmpty. With drain, a
// queue that has messages starts to drain instead.
func deleteQueue(a *Agent, b *broker.Broker, q *queueRow, args map[string]any) (any, error) {
	if args["ifUnused"] == true {
		if used := a.countConsumers(q) + b.AbsentConsumers(q.Definition.Name); used > 0 {
			return nil, badRequest("The queue '%s' is in use: its consumer count is %d, and ifUnused requires 0", q.Definition.Name, used)
		}
	}
	if args["drain"] == true && q.Count > 0 {
		if !q.Definition.Waypoint {
			return nil, badRequest("The queue '%s' cannot be drained, because it is not a waypoint: stop its senders, then delete it when it is empty", q.Definition.Name)
		}
		if err := a.drainQueue(q); err != nil {
			return nil, err
		}
		a.recordDeletion(q)
		return nil, nil
	}
	if err := b.Delete(q.Definition.Name, !consents(args), false); err != nil {
		a.followBroker(q.broker, q.Definition.Name)
		return nil, brokerRefusal(err)
	}
	a.deleteWaypoint(q.broker, q.Definition.Name)
	a.forgetRemoval(q.identity())
	a.recordDeletion(q)
	return nil, nil
}

// countConsumers returns how many clients receive from a queue, through broker links or through its waypoint.
func (a *Agent) countConsumers(q *queueRow) int {
	if !q.Definition.Waypoint {
		return q.Consumers
	}
	n := 0
	phase := byte('1')
	if c, ok := a.core.AddressConfigOf(q.Definition.Name); ok {
		phase = '0' + byte(c.EgressPhase)
	}
	for _, at := range a.core.Addresses("M" + string(phase) + q.Definition.Name) {
		n += int(at.Subscribers + at.Remotes)
	}
	return max(n, q.Consumers) // this router's clients are in both
}

func resumeFlow(a *Agent, b *broker.Broker, q *queueRow, _ map[string]any) (any, error) {
	if err := b.ResumeFlow(q.Definition.Name); err != nil {
		return nil, badRequest("%s", oneLine(err))
	}
	return nil, nil
}
