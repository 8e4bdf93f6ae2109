package management

import (
	"strings"
	"testing"

	"qdrouter/broker/queue"
	"qdrouter/internal/access"
)

func TestTenantsQueuesCountAgainstItsQuota(t *testing.T) {
	b := newFixture(t, standaloneConf)
	b.want(t, statusCreated, "", attrs("maxQueues", 100), "operation=CREATE", "type=broker", "name=b")
	t.Cleanup(func() { b.server.Broker("b").Close() })
	b.want(t, statusCreated, "", attrs("maxCount", 1, "waypoint", false), "operation=CREATE", "type=queue", "name=acme/declared")
	b.want(t, statusOK, "", attrs("maxQueuesPerTenant", 2), "operation=UPDATE", "type=broker", "name=b")
	tenant := &access.Requester{Permissions: access.Permissions{Scope: access.Tenant, Space: "acme/", Change: true}}
	for _, step := range []struct {
		operation, kind, name, refusal string
	}{
		{"CREATE", "queue", "acme/q", ""}, {"CREATE", "topic", "acme/t", ""},
		{"UPDATE", "queue", "acme/q", ""}, {"UPDATE", "topic", "acme/t", ""}, {"UPDATE", "queue", "acme/declared", ""},
		{"CREATE", "queue", "acme/more", "maxQueuesPerTenant"}, {"CREATE", "topic", "acme/more", "maxQueuesPerTenant"},
	} {
		resp := b.Handle(Request{Properties: props("operation="+step.operation, "type="+step.kind, "name="+step.name), Body: attrs("maxCount", 7, "waypoint", false), requester: tenant})
		if refused := step.refusal != ""; refused != (resp.Status >= 300) || refused != (resp.Status == statusForbidden) || !strings.Contains(resp.Description, step.refusal) {
			t.Fatalf("%+v: %d %s", step, resp.Status, resp.Description)
		}
	}
	b.want(t, statusCreated, "", attrs("maxCount", 7, "waypoint", false), "operation=CREATE", "type=queue", "name=acme/operator")
	_, rows := b.rows(t, "queue")
	for _, row := range rows {
		if charged := row["chargedTo"] == `the queues of "acme/"`; charged != (row["name"] == "acme/q") {
			t.Errorf("the queue %v is charged to %v", row["name"], row["chargedTo"])
		}
	}
	_, rows = b.rows(t, "broker")
	usage, _ := fromAMQP(rows[0]["quotaUsage"]).(map[string]any)
	if tenant, _ := usage[`tenant "acme/"`].(map[string]any); tenant["queues"] != int64(2) {
		t.Errorf("quotaUsage is %v, want 2 queues of the tenant", rows[0]["quotaUsage"])
	}
}

func TestTenantsTextsAreLimited(t *testing.T) {
	b := newFixture(t, standaloneConf)
	tenant := &access.Requester{Permissions: access.Permissions{Scope: access.Tenant, Space: "acme/", Change: true}}
	long := "acme/" + strings.Repeat("x", maxTenantText)
	for _, req := range []Request{
		{Properties: props("operation=CREATE", "type=queue", "name="+long)},
		{Properties: props("operation=UPDATE", "type=queue", "name=acme/q"), Body: attrs("deadLetterAddress", long)},
		{Properties: props("operation=CREATE", "type=router.config.address", "name=a"), Body: attrs("prefix", long)},
	} {
		req.requester = tenant
		if resp := b.Handle(req); resp.Status != statusBadRequest || !strings.Contains(resp.Description, "limit is 4096") {
			t.Errorf("%.100v: %d %.200s", req.Properties, resp.Status, resp.Description)
		}
	}
}

func TestTenantReachesOnlyItsOwnRetainedValues(t *testing.T) {
	topic := queue.Topic{Enabled: true, Retain: true}
	b := withBroker(t, queue.Definition{Name: "acme/prices", Topic: topic, LastValueKey: "k"}, queue.Definition{Name: "other/prices", Topic: topic, LastValueKey: "k"})
	for _, operation := range []string{"BROWSE", "PURGE"} {
		for name, want := range map[string]int{"acme/prices": statusOK, "other/prices": statusNotFound} {
			if resp := b.Handle(Request{Properties: props("operation="+operation, "type=queue", "name="+name), requester: acme}); int(resp.Status) != want {
				t.Errorf("%s of %s: %d %s", operation, name, resp.Status, resp.Description)
			}
		}
	}
}
