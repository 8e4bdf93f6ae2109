package broker_test

import (
	"os"
	"slices"
	"strconv"
	"testing"

	goamqp "github.com/Azure/go-amqp"

	"qdrouter/broker"
	"qdrouter/broker/queue"
	"qdrouter/internal/problem"
	"qdrouter/internal/testkit/alloctest"
)

func TestProblemsOfTheBroker(t *testing.T) {
	t.Parallel()
	for want, provoke := range map[problem.Kind]func(b *broker.Broker, dir string) error{
		problem.StoreDeleted: func(_ *broker.Broker, dir string) error { return os.Rename(dir, dir+".moved") },
		problem.Quota: func(b *broker.Broker, _ string) error {
			b.SetLimits(broker.Limits{TenantQueues: 1})
			return b.CreateFor("acme/", queue.Definition{Name: "acme/q"})
		},
		problem.BrokerMemory: func(b *broker.Broker, _ string) error {
			defer b.SetLimits(broker.Limits{Memory: 100})
			return b.CreateFor("acme/", queue.Definition{Name: "acme/q"})
		},
	} {
		dir := t.TempDir() + "/data"
		b, _ := start(t, broker.Options{Dir: dir})
		b.DetectProblems("R", func(p problem.Problem) { t.Errorf("a healthy broker raises %+v", p) })
		mustSucceed(t, provoke(b, dir))
		until(t, string(want), func() bool {
			var kinds []problem.Kind
			b.DetectProblems("R", func(p problem.Problem) { kinds = append(kinds, p.Kind) })
			return slices.Contains(kinds, want)
		})
	}
}

func TestJudgingIdleQueuesAllocatesNothing(t *testing.T) {
	var queues []queue.Definition
	for i := range 500 {
		queues = append(queues, queue.Definition{Name: strconv.Itoa(i), DeadLetterAddress: "dead"})
	}
	b, _ := start(t, broker.Options{}, append(queues, queue.Definition{Name: "dead"})...)
	if got := alloctest.Count(5, func() { b.DetectProblems("R", func(problem.Problem) {}) }); got > 50 {
		t.Errorf("%v allocations for %d queues", got, len(queues))
	}
}

func TestRefusedPresettledMessagesAreCountedAsDropped(t *testing.T) {
	t.Parallel()
	b, addr := start(t, broker.Options{}, queue.Definition{Name: "q", MaxSize: 100})
	ctx, session := dial(t, addr)
	sender, err := session.NewSender(ctx, "q", &goamqp.SenderOptions{SettlementMode: goamqp.SenderSettleModeSettled.Ptr()})
	mustSucceed(t, err)
	mustSucceed(t, sender.Send(ctx, goamqp.NewMessage(make([]byte, 200)), nil))
	until(t, "the count", func() bool {
		return b.ListOne(broker.AllKinds, "q").Account().Drops == problem.Drops{problem.DropPresettled: 1}
	})
}
