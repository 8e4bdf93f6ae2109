package config

import (
	"fmt"
	"strings"
	"testing"
)

// A queue needs only a name, and every section is assigned to its broker.
func TestQueuesFindTheirBroker(t *testing.T) {
	for _, tt := range []fileTest{
		{name: "alone", file: "queue {\n name: orders\n}", want: "queue(name=orders)"},
		{name: "two brokers", file: "broker {\n name: b1\n}\nbroker {\n name: b2\n}\nqueue {\n name: q\n broker: b1\n}\nqueue {\n name: q\n broker: b2\n}",
			want: "broker(name=b1) broker(name=b2) queue(broker=b1 name=q) queue(broker=b2 name=q)"},
		{name: "not said which", file: "broker {\n name: b1\n}\nbroker {\n name: b2\n}\nqueue {\n name: q\n}",
			problems: []string{"7 queue.broker: ~queue: there are several brokers: set broker to one of b1, b2"}},
		{name: "unknown", file: "broker {\n name: orders\n}\nqueueTemplate {\n prefix: t\n broker: order\n}\nlistener {\n role: broker\n broker: x\n}",
			problems: []string{"6 queueTemplate.broker: ~queueTemplate: there is no broker 'order'", "10 listener.broker: ~listener: there is no broker 'x'"}},
		{name: "twice", file: "queue {\n name: q\n}\nqueue {\n name: q\n broker: broker\n}",
			problems: []string{"5 queue.name: adding queue 'q' of line 4 duplicates unique attribute 'name' from existing queue 'q' of line 1"}},
		{name: "its name is only an address", file: "connector {\n name: q\n}\nqueue {\n name: q\n}", want: "connector(name=q) queue(name=q)"},
		{name: "persistAll has no effect", file: "queueTemplate {\n prefix: t\n persistAll: yes\n}", want: "queueTemplate(persistAll=true prefix=t)"},
		{name: "no name", file: "queue {\n durable: yes\n}", problems: []string{"1 queue.name: ~queue: Missing required attribute 'name'"}},
		{name: "a name of the routers", file: "queue {\n name: $management\n}\ntopic {\n name: amqp:/$coordinator\n}\nqueue {\n name: $_management_internal\n waypoint: no\n}",
			problems: []string{"2 queue.name: ~queue: '$management' is reserved for the routers, so no message would reach the queue: choose another name",
				"5 topic.name: ~topic: 'amqp:/$coordinator' is reserved for the routers, so no message would reach the topic: choose another name"}},
		{name: "no address", file: "queue {\n name: a.*\n}\nqueue {\n name: b.*\n waypoint: no\n}",
			problems: []string{"2 queue.name: ~queue: 'a.*' cannot be the address of a waypoint"}},
	} {
		tt.run(t, FormatConf)
	}
}

// Unset thresholds derive from the limit, and 0 disables them (the Qpid C++ broker book, chapter "Producer Flow Control").
func TestFlowThresholds(t *testing.T) {
	tests := []struct{ broker, queue, want string }{
		{"", "", "0/0 of 0, 83886080/73400320 of 104857600"},
		{"", "maxSize=10000", "0/0 of 0, 8000/7000 of 10000"},
		{"defaultQueueLimit=1G", "flowStopSize=10K flowResumeSize=1_000", "0/0 of 0, 10240/1000 of 1073741824"},
		{"", "maxSize=10X", "~queue: '10X' is not a size such as 512M or 2G"},
		{"defaultFlowStopThreshold=90 defaultFlowResumeThreshold=75", "maxSize=10000", "0/0 of 0, 9000/7500 of 10000"},
		{"", "maxCount=1000 flowStopCount=900 flowResumeCount=500 maxSize=0", "900/500 of 1000, 0/0 of 0"},
		{"", "maxCount=1001 maxSize=3", "801/700 of 1001, 2/2 of 3"}, // 800.8, 700.7; 2.4, 2.1
		{"", "maxCount=1000 flowStopCount=0 flowStopSize=0", "0/0 of 1000, 0/0 of 104857600"},
		{"", "maxCount=1000 flowStopCount=600", "600/600 of 1000, 83886080/73400320 of 104857600"},
		{"", "flowStopCount=600 flowResumeCount=0", "600/600 of 0, 83886080/73400320 of 104857600"},
		{"defaultFlowStopThreshold=0 defaultFlowResumeThreshold=0", "maxCount=10", "0/0 of 10, 0/0 of 104857600"},
		{"defaultQueueLimit=0", "", "0/0 of 0, 0/0 of 0"},
		{"", "maxCount=10 limitPolicy=ring", "0/0 of 10, 0/0 of 104857600"},
		{"", "maxCount=1000 flowStopCount=1001", "~queue: 'flowStopCount': 1001 is more than maxCount, which is 1000"},
		{"", "maxCount=1000 flowResumeCount=801", "~queue: 'flowResumeCount': 801 is more than flowStopCount, which is 800"},
		{"", "flowResumeCount=5", "~queue: a resume threshold has no effect without a stop threshold: set flowStopCount too"},
		{"", "maxCount=10 limitPolicy=ring flowStopCount=5", "5/5 of 10, 0/0 of 104857600"},
		{"defaultFlowStopThreshold=101", "", "~broker: 'defaultFlowStopThreshold': 101 is not in 0..100 per cent"},
		{"defaultFlowResumeThreshold=81", "", "~broker: 'defaultFlowResumeThreshold': 81 is not between 0 and defaultFlowStopThreshold, which is 80"},
		{"", "defaultTtl=11 maxTtl=10", "~queue: 'defaultTtl': 11 is more than maxTtl, which is 10"},
		{"", "maxTtl=9000000000000000000", "~queue: 'maxTtl': 9000000000000000000 is not between 0 and 3153600000000"},
		{"", "redeliveryDelay=10 maxRedeliveryDelay=9", "~queue: 'maxRedeliveryDelay': 9 is less than redeliveryDelay, which is 10"},
		{"", "redeliveryDelay=10 redeliveryDelayMultiplier=0", "~queue: 'redeliveryDelayMultiplier': 0 is not between 1 and 4294967295"},
		{"", "redeliveryDelayMultiplier=2", "~queue: 'redeliveryDelayMultiplier': it has no effect without a delay: set redeliveryDelay too"},
		{"", "redeliveryDelayMultiplier=1.5", "~queue: 'redeliveryDelayMultiplier': it has no effect without a delay: set redeliveryDelay too"},
		{"", "redeliveryDelay=10 redeliveryDelayMultiplier=0.5", "~queue: 'redeliveryDelayMultiplier': 0.5 is not between 1 and 4294967295"},
		{"", "redeliveryDelay=10 redeliveryDelayMultiplier=1,5", "~queue: '1,5' is not a number such as 2 or 1.5"},
		{"", "redeliveryDelay=10 redeliveryDelayMultiplier=NaN", "~queue: 'NaN' is not a number such as 2 or 1.5"},
		{"", "ackTimeout=4294967296", "~queue: 'ackTimeout': 4294967296 is not between 0 and 4294967295"},
		{"", "lastValueKey=k maxCount=10", "0/0 of 10, 0/0 of 104857600"},
		{"", "lastValueKey=\xff", `~queue: 'lastValueKey': "\xff" is not UTF-8`},
		{"", "lastValueKey=k flowStopCount=5", "~queue: 'flowStopCount': with lastValueKey, paused senders could not replace messages: use maxCount instead"},
		{"", "maxRedeliveryDelay=2", "~queue: 'maxRedeliveryDelay': it has no effect without a delay: set redeliveryDelay too"},
		{"", "priorities=11", "~queue: 11 is above the maximum of 10 priority levels"},
		{"", "priorities=0", "~queue: Invalid value for 'priorities': 0 is below the minimum 1"},
	}
	for _, tt := range tests {
		got := func() string {
			broker, _, err := Normalize(TypeByName("broker"), assignments(tt.broker))
			if err != nil {
				return err.Error()
			}
			attrs := assignments(tt.queue)
			attrs["name"] = "q"
			q, _, err := Normalize(TypeByName("queue"), attrs)
			if err != nil {
				return err.Error()
			}
			d, err := QueueDefinition(q, broker)
			if err != nil {
				return err.Error()
			}
			return fmt.Sprintf("%d/%d of %d, %d/%d of %d", d.FlowStopCount, d.FlowResumeCount, d.MaxCount, d.FlowStopSize, d.FlowResumeSize, d.MaxSize)
		}()
		if got = strings.ReplaceAll(got, Prefix+".", "~"); got != tt.want {
			t.Errorf("broker %q, queue %q: %s, want %s", tt.broker, tt.queue, got, tt.want)
		}
	}
}

// QueueEntity returns the settings from which a definition was built.
func TestQueueEntity(t *testing.T) {
	broker := NewBroker()
	for _, text := range []string{"", "limitPolicy=release flowMode=completion maxCount=7", "limitPolicy=modify", "limitPolicy=ring maxCount=7 flowStopCount=6 flowResumeCount=5",
		"defaultTtl=1 maxTtl=2 redeliveryDelay=3 redeliveryDelayMultiplier=4 maxRedeliveryDelay=5 singleActiveConsumer=yes",
		"redeliveryDelay=3 redeliveryDelayMultiplier=1.1 ackTimeout=1m lastValueKey=k maxCount=7", "countReleases=never", "countReleases=always", "forwardTo=far"} {
		attrs := assignments(text + " name=q")
		q, _, err := Normalize(TypeByName("queue"), attrs)
		if err != nil {
			t.Fatal(err)
		}
		d, err := QueueDefinition(q, broker)
		if err != nil {
			t.Fatal(err)
		}
		back := QueueEntity(d, broker)
		for name := range attrs {
			if back.Attrs[name] != q.Attrs[name] {
				t.Errorf("%q: %s becomes %v", text, name, back.Attrs[name])
			}
		}
		if again, err := QueueDefinition(back, broker); err != nil || *again != *d {
			t.Errorf("%q: %+v becomes %+v, %v", text, d, again, err)
		}
	}
}

// assignments reads "a=1 b=2" as attributes.
func assignments(text string) map[string]any {
	attrs := map[string]any{}
	for field := range strings.FieldsSeq(text) {
		name, value, _ := strings.Cut(field, "=")
		attrs[name] = value
	}
	return attrs
}
