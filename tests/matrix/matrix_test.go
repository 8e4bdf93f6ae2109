package matrix

import (
	"slices"
	"testing"

	"qdrouter/internal/testkit/testsize"
	. "qdrouter/tests/internal/client"
	. "qdrouter/tests/internal/testbed"
)

// TestQueueFeatures runs each queue feature over each way to connect, with a named and an anonymous sender. Under -short
// there is only one way.
func TestQueueFeatures(t *testing.T) {
	t.Parallel()
	for _, w := range ways {
		t.Run(w.name, func(t *testing.T) {
			if w.name != "second-router" {
				testsize.Long(t)
			}
			t.Parallel()
			runFeatures(t, w, features)
		})
	}
}

// features is the table of queue features. A new feature is a new row.
var features = slices.Concat([]feature{
	{name: "order", run: messagesKeepTheirOrder},
	{name: "selector", run: selectorFiltersMessages},
	{name: "empty-selector", run: emptySelectorMatchesAll},
	{name: "invalid-selector", run: invalidSelectorIsRefused, noSender: true},
	{name: "browse", run: browserLeavesMessages},
	{name: "drain", run: drainReturnsAvailableMessages},
	{name: "drain-empty", run: drainOfEmptyQueueUsesUpCredit},
	{name: "fair-sharing", run: consumersShareByCredit},
	{name: "revoked-credit", run: revokedCreditIsNotUsed},
	{name: "priority", run: urgentMessageGoesFirst, queue: Attributes{"priorities": 10}},
	{name: "ttl", run: expiredMessagesMoveToExpiryQueue, sideSetting: "expiryAddress"},
	{name: "expiry-time-zero", run: zeroExpiryTimeMeansNone},

	{name: "undeliverable-here", run: undeliverableHereAppliesToOneConsumer},
	{name: "count-released", run: deliveryCountAfter(Release, 0)},
	{name: "count-modified", run: deliveryCountAfter(modify, 0)},
	{name: "count-delivery-failed", run: deliveryCountAfter(FailDelivery, 1)},
	{name: "count-detach", run: deliveryCountAfter(detachLink, 0)},
	{name: "count-release-after-detach", run: deliveryCountAfter(detachThenRelease, 0)},
	{name: "count-end", run: deliveryCountAfter(endSession, 0)},
	{name: "count-close", run: deliveryCountAfter(closeConnection, 0)},
	{name: "count-cut", run: deliveryCountAfter(cutConnection, 1)},
	{name: "prefetch-returned", run: returnedPrefetchIsNotDeadLettered, queue: Attributes{"maxDeliveryAttempts": 2}},
	{name: "released-keeps-place", run: releasedMessageKeepsItsPlace},
	{name: "released-between-accepted", run: releasedMessageIsNotOvertaken},
	{name: "dead-letters", run: failedMessagesAreDeadLettered, queue: Attributes{"maxDeliveryAttempts": maxAttempts}, sideSetting: "deadLetterAddress"},

	{name: "flow-control", run: stoppedQueueAppliesBackpressure, queue: Attributes{"flowStopCount": flowStopCount, "flowResumeCount": flowStopCount / 2}, sideQueue: true},
	{name: "idle-senders", run: idleSendersStarveNoSender, queue: Attributes{"maxCount": 1000}},
	{name: "presettled-then-close", run: presettledMessagesSurviveClose},
	{name: "large-message", run: largeMessagesArriveIntact},
	{name: "paused-message", run: pausedMessageBlocksNoSender},

	{name: "client-counts", run: countsAreThoseOfClients},
	{name: "answer-filter-and-mode", run: answerStatesFilterAndMode, noSender: true},
	{name: "answer-terminus", run: answerPromisesNoUnsupportedTerminus, noSender: true},
	{name: "sender-settle-modes", run: senderSettleModesAreInForce},
	{name: "consumer-settle-modes", run: consumerSettleModesAreInForce},
}, transactionFeatures, conformanceFeatures, topicFeatures, deliveryFeatures, poisonFeatures, lastValueFeatures, clientIDFeatures)

var topicFeatures = []feature{
	{name: "topic-fan-out", topic: true, run: everySubscriberGetsEveryMessage},
	{name: "topic-no-subscriber", topic: true, run: publishWithoutSubscriberIsAccepted},
	{name: "topic-non-durable", topic: true, run: nonDurableSubscriptionEndsWithItsLink},
	{name: "topic-durable", topic: true, run: durableSubscriptionKeepsMessages},
	{name: "topic-durable-in-use", topic: true, run: durableSubscriptionHasOneConsumer},
	{name: "topic-durable-changed", topic: true, run: changedSelectorReplacesSubscription},
	{name: "topic-shared", topic: true, run: sharedSubscriptionDividesMessages(false)},
	{name: "topic-shared-durable", topic: true, run: sharedSubscriptionDividesMessages(true)},
	{name: "topic-unsubscribe", topic: true, run: unsubscribeDeletesSubscription},
	{name: "topic-operator-delete", topic: true, run: operatorDeletesSubscription},
	{name: "topic-expiry", topic: true, run: abandonedSubscriptionExpires, queue: Attributes{"subscriptionExpirySeconds": 1}, noSender: true},
	{name: "topic-selector", topic: true, run: subscriptionStoresSelectedMessages},
	{name: "topic-no-local", topic: true, run: noLocalSkipsOwnConnection},
	{name: "topic-txn", topic: true, run: publishIsPartOfTransaction, sideQueue: true},
	{name: "topic-block", topic: true, run: fullSubscriptionBlocksPublisher, queue: Attributes{"maxCount": subscriptionLimit}},
	{name: "topic-drop", topic: true, run: fullSubscriptionLosesMessages, queue: Attributes{"maxCount": subscriptionLimit, "slowSubscriberPolicy": "drop"}},
	{name: "topic-atomic", topic: true, run: refusedPublishReachesNoSubscription, queue: Attributes{"maxSize": SmallQueueSize, "flowStopSize": 0}},
	{name: "topic-large-message", topic: true, run: largePublishOutlivesOtherSubscriptions},
	{name: "topic-delay", topic: true, run: delayedMessagesWait},
	{name: "topic-dead-letters", topic: true, run: replayReachesOneSubscription, sideSetting: "deadLetterAddress"},
	{name: "topic-takeover", topic: true, run: laterLinkTakesSubscriptionOver},
	{name: "wildcard", topic: true, template: true, run: wildcardCoversMatchingTopics},
	{name: "wildcard-durable", topic: true, template: true, run: wildcardSubscriptionsKeepMessages},
	{name: "wildcard-txn", topic: true, template: true, run: wildcardGetsCommittedPublishes},
	{name: "wildcard-block", topic: true, template: true, run: fullWildcardBlocksItsTopics, queue: Attributes{"maxCount": subscriptionLimit}},
	{name: "declared-subscription", topic: true, run: declaredSubscriptionIsAQueue},
	{name: "declared-deleted", topic: true, run: deletedSubscriptionDetachesConsumers, noSender: true},
	{name: "dead-letter-topic", run: deadLettersArePublished, sideSetting: "deadLetterAddress", sideTopic: true},
	{name: "temporary-queue", run: temporaryQueueKeepsMessages},
	{name: "temporary-topic", run: temporaryTopicReachesAllSubscribers},
}

var deliveryFeatures = []feature{
	{name: "delay", run: delayedMessagesWait},
	{name: "delay-txn", run: delayAppliesInTransaction},
	{name: "redelivery-delay", run: redeliveryBacksOff, queue: backOff},
	{name: "redelivery-delay-others", run: delayedRedeliveryBlocksNoMessage, queue: Attributes{"redeliveryDelay": Hour}},
	{name: "dead-letter-replay", run: deadLettersAreExplainedAndReplayed, queue: Attributes{"maxDeliveryAttempts": maxAttempts}, sideSetting: "deadLetterAddress"},
	{name: "groups", run: groupStaysWithOneConsumer},
	{name: "single-active-consumer", run: onlyOneConsumerIsActive, queue: Attributes{"singleActiveConsumer": true}},
	{name: "default-ttl", run: queueLimitsTTL(0), queue: Attributes{"defaultTtl": ShortDelay}, sideSetting: "expiryAddress"},
	{name: "max-ttl", run: queueLimitsTTL(Hour), queue: Attributes{"maxTtl": ShortDelay}, sideSetting: "expiryAddress"},
	{name: "own-ttl", run: ownTTLOverridesDefault, queue: Attributes{"defaultTtl": ShortDelay}, sideSetting: "expiryAddress"},
	// TestStateSurvivesOutages shows that the messages are stored.
	{name: "no-durable-flag", run: transientMessagesAreDelivered},
}

var transactionFeatures = []feature{
	{name: "txn-commit", run: commitPublishesPosts},
	{name: "txn-rollback", run: rollbackDiscardsPosts},
	{name: "txn-pipelined-unsettled", run: dischargeCoversEarlierPosts()},
	{name: "txn-pipelined-settled", run: dischargeCoversEarlierPosts(Presettled)},
	{name: "txn-acknowledge", run: commitCoversEarlierAcknowledgement},
	{name: "txn-acknowledge-and-send", run: acknowledgementAndPostAreAtomic, sideQueue: true},
	{name: "txn-full-unsettled", run: fullQueueFailsCommit(), queue: Attributes{"maxSize": SmallQueueSize}},
	{name: "txn-full-settled", run: fullQueueFailsCommit(Presettled), queue: Attributes{"maxSize": SmallQueueSize}},
	{name: "txn-unknown-address-unsettled", run: unknownAddressFailsCommit()},
	{name: "txn-unknown-address-settled", run: unknownAddressFailsCommit(Presettled)},
	{name: "txn-aborted-transfer", run: abortedTransferLeavesNoState},
	{name: "txn-foreign-id", run: foreignTransactionIsRefused},
	{name: "txn-disconnect", run: disconnectRollsBack},
}
