package queues

import (
	"fmt"
	"strings"
	"sync"
	"testing"
	"time"

	"qdrouter/amqp"
)

// QUEUE 7.7: the credit that short messages have earned covers more long ones than the publisher may have waiting in the broker.
func TestBurstOfLongMessagesWaitsForAStalledSubscriber(t *testing.T) {
	t.Parallel()
	const count = 240
	long := largeBody(300 << 10)
	for _, tt := range []struct {
		at      string
		kind    senderKind
		options []sendOption
	}{{"A", named, nil}, {"A", anonymous, nil}, {"E", named, nil}, {"E", named, []sendOption{presettled}}} {
		t.Run(fmt.Sprint(tt.at, "/", tt.kind, "/presettled=", tt.options != nil), func(t *testing.T) {
			simulate(t, time.Millisecond, func(t *simulation) {
				home := interior(t, "A", section("broker", attributes{"name": "broker", "maxMemory": "128M"}), section("topic", attributes{"name": "news"}))
				transit := interior(t, "B").join(home)
				routers := map[string]*router{"A": home, "E": edge(t, "E").join(transit)}
				start(home, transit, routers["E"])
				time.Sleep(10 * time.Second)
				in := home.connect(t).receiver("news", subscriber)
				in.expectAttached()
				out := routers[tt.at].connect(t).sender(tt.kind, "news")
				out.put(text("short"))
				accept(in.fetch("short"))

				var reader sync.WaitGroup
				reader.Go(func() {
					time.Sleep(20 * time.Second)
					for i := range count {
						in.grant(1)
						d := in.receive(1)[0]
						if id, _, _ := strings.Cut(d.body(), " "); id != fmt.Sprint(i) {
							t.Errorf("got the message %s, want %d", id, i)
							return
						}
						accept(d)
					}
				})
				defer reader.Wait()
				var sent []*delivery
				for i := range count {
					sent = append(sent, out.send(text(fmt.Sprint(i, " ", long)), tt.options...))
				}
				for _, d := range sent {
					if !d.presettled {
						d.expectOutcome(amqp.CodeAccepted)
					}
				}
			})
		})
	}
}
