package server

import (
	"net/http"
	"strings"
	"testing"

	goamqp "github.com/Azure/go-amqp"
)

func TestMetricsNameNoTemporaryNode(t *testing.T) {
	r := start(t, listenerL+brokerListener()+httpListener("web")+section("queue", "name: orders"))
	var names []string
	for _, listener := range []string{"l", "b"} {
		c := newTopicClient(t, r, listener, "app")
		for _, kind := range []string{"temporary-queue", "temporary-topic"} {
			sender := must(c.session.NewSender(c.ctx, "", &goamqp.SenderOptions{DynamicAddress: true, TargetCapabilities: []string{kind}}))(t)
			c.subscribe(sender.Address(), &goamqp.ReceiverOptions{Credit: -1})
			if err := sender.Send(c.ctx, numberedMessage(1), nil); err != nil {
				t.Fatal(err)
			}
			names = append(names, sender.Address())
		}
	}
	page := get(http.DefaultClient, "http://"+r.Addr("web").String()+"/metrics")
	for _, name := range names {
		if strings.Contains(page, name) {
			t.Errorf("/metrics shows %s", name)
		}
	}
	for _, want := range []string{`qdr_broker_temporary_queues{broker="broker"} 4`, `qdr_broker_temporary_messages{broker="broker"} 4`, `queue="orders"`} {
		if !strings.Contains(page, want) {
			t.Errorf("/metrics lacks %s", want)
		}
	}
}
