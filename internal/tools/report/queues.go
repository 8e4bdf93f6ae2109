package report

import "fmt"

// printQueues implements --queues.
func (p *routerView) printQueues(frame bool) error {
	shown := p.tableColumns("queue", "name broker msgDepth byteDepth unsettled oldestAgeSeconds producerCount consumerCount "+
		"msgTotalEnqueues msgTotalDequeues deadLettered stopped flowStoppedCount",
		column{head: "stopped", reads: "flowStopped", cell: func(r row) string {
			if r.isTrue("flowStopped") {
				return "yes"
			}
			return "no"
		}})
	queues, err := p.queryColumns("queue", shown)
	if err != nil {
		return err
	}
	brokers, err := p.queryIfAllowed("broker", "name", "state", "lastError") // hidden from tenants
	if err != nil {
		return err
	}
	if err := p.printFrame(frame); err != nil {
		return err
	}
	for b := range brokers.all() {
		switch b.text("state") {
		case "failed":
			fmt.Fprintf(p.out, "Broker %s has failed: %s\n", p.safeLine(b.text("name")), p.safeLine(b.text("lastError")))
		case "following":
			fmt.Fprintf(p.out, "Not the leader: %s\n", p.safeLine(b.text("lastError")))
		case "full":
			fmt.Fprintf(p.out, "The disk of broker %s is nearly full: it refuses durable messages\n", p.safeLine(b.text("name")))
		}
	}
	if queues.Len() == 0 {
		fmt.Fprintln(p.out, "Queues\nNo Queues found")
		return nil
	}
	p.printTable(queues.table("Queues", shown, 0))
	return nil
}
