package report

import "fmt"

// checkDisks reports embedded brokers whose disk is full, has failed, or has returned corrupt messages.
func (x *healthCheck) checkDisks(s *routerState) error {
	for b := range s.brokers.all() {
		x.applies = x.applies || b.text("dataDir") != ""
		broker, at := fmt.Sprintf("Broker %s of router %s", b.text("name"), s.router), s.targetOption()
		switch b.text("state") {
		case "full":
			x.fail(s.router, broker+" is full: its disk has too little free space, so it refuses durable messages",
				at.qdstat("--queues").advising("consume messages or free disk space; never delete files in dataDir"))
		case "failed":
			x.fail(s.router, broker+" has failed: "+b.text("lastError"), at.qdstat("--log").advising("fix the disk, then restart the router"))
		}
		if n := b.number("corruptMessages"); n > 0 {
			x.warn(s.router, fmt.Sprintf("%s has quarantined %s that it found corrupt on disk", broker, messages(n)), at.qdstat("--log"))
		}
	}
	return nil
}

// checkBrokerMemory reports embedded brokers that are about to refuse messages, links and queues for lack of memory.
func (x *healthCheck) checkBrokerMemory(s *routerState) error {
	for b := range s.brokers.all() {
		used, limit := b.number("memoryUsed"), b.number("memoryLimit")
		x.applies = x.applies || limit > 0
		if limit > 0 && used >= limit/10*9 {
			x.fail(s.router, fmt.Sprintf("Broker %s of router %s uses %s of its %s of memory (maxMemory)", b.text("name"), s.router, binarySize(used), binarySize(limit)),
				s.targetOption().qdstat("--queues"))
		}
	}
	return nil
}
