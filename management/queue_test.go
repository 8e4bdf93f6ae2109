package management

import (
	"testing"

	"qdrouter/amqp"
	"qdrouter/config"
)

// The operations on queues, and their errors.
func TestQueueOperations(t *testing.T) {
	b := newFixture(t, standaloneConf)
	b.want(t, 201, "Created", attrs("name", "orders", "waypoint", false, "maxCount", int32(1000)), "operation=CREATE", "type=queue")
	defer func() { b.server.Broker(config.BrokerName).Close() }()
	read := func(name string) any {
		v, _ := b.want(t, 200, "OK", nil, "operation=READ", "type=queue", "name=orders").Body.(amqp.Map).Get(name)
		return v
	}
	if got := read("flowStopCount"); got != int64(800) {
		t.Errorf("flowStopCount = %v, want 800", got)
	}
	b.want(t, 200, "OK", attrs("maxCount", int32(2000), "flowResumeCount", int32(1000)), "operation=UPDATE", "type=queue", "name=orders")
	if stop, resume := read("flowStopCount"), read("flowResumeCount"); stop != int64(1600) || resume != int64(1000) {
		t.Errorf("thresholds = %v, %v, want 1600, which follows from the limit, and 1000, which was given", stop, resume)
	}
	for _, tt := range []struct {
		status      int
		description string
		body        amqp.Map
		request     []string
	}{
		{400, "The queue 'orders' already exists", attrs("name", "orders"), []string{"operation=CREATE", "type=queue"}},
		{400, "The queue 'orders' already exists", attrs("name", "/orders"), []string{"operation=CREATE", "type=queue"}},
		{201, "Created", attrs("name", "other", "waypoint", false), []string{"operation=CREATE", "type=queue"}},
		{200, "OK", nil, []string{"operation=MOVE", "type=queue", "name=orders", "to=/other"}},
		{400, "org.apache.qpid.dispatch.queue: Cannot update attribute 'durable' in UPDATE", attrs("durable", true), []string{"operation=UPDATE", "type=queue", "name=orders"}},
		{404, "There is no queue 'order'", nil, []string{"operation=PURGE", "type=queue", "name=order"}},
		{400, "There is no queue 'x' to move to", nil, []string{"operation=MOVE", "type=queue", "name=orders", "to=x"}},
		{400, "org.apache.qpid.dispatch.queue: PURGE has no argument 'cout' (did you mean 'count'?)", nil, []string{"operation=PURGE", "type=queue", "name=orders", "cout=1"}},
		{400, "org.apache.qpid.dispatch.queue: Invalid value for 'ifEmpty': 'maybe' is not true or false", nil, []string{"operation=DELETE", "type=queue", "name=orders", "ifEmpty=maybe"}},
		{200, "OK", nil, []string{"operation=PURGE", "type=queue", "name=orders", "count=1"}},
		{200, "OK", nil, []string{"operation=BROWSE", "type=queue", "identity=broker/orders"}},
		{200, "OK", nil, []string{"operation=RESUME-FLOW", "type=queue", "name=orders"}},
		{204, "No Content", nil, []string{"operation=DELETE", "type=queue", "name=orders", "ifEmpty=true", "ifUnused=true"}},
		{404, "There is no queue 'orders'", nil, []string{"operation=DELETE", "type=queue", "name=orders"}},
	} {
		b.want(t, tt.status, tt.description, tt.body, tt.request...)
	}
}
