package problems

import (
	"strings"
	"testing"
	"time"

	. "qdrouter/tests/internal/client"
	. "qdrouter/tests/internal/testbed"
)

// MG 18.4: a message that took 40 s to arrive does not make its consumer stuck.
func TestSlowUploadIsNoProblemOfTheConsumer(t *testing.T) {
	t.Parallel()
	Simulated(t, "4 MiB", func(t *Simulation) {
		a := Interior(t, "A")
		Start(a)
		time.Sleep(time.Minute)
		consumer, sender := a.Connect(t).Receiver("plain"), a.Connect(t).Sender(Named, "plain")
		consumer.Grant(10)
		d := sender.Prepare(Text(strings.Repeat("x", 4<<20)))
		for i := range 20 {
			time.Sleep(2 * time.Second)
			d.SendUpTo(len(d.Payload) * (i + 1) / 20)
		}
		consumer.Receive(1)
		time.Sleep(2 * time.Second)
		if all := listed(a); len(all) > 0 {
			t.Errorf("2 s after the consumer got the message, the problems are %v", all)
		}
	})
}
