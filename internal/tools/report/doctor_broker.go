package report

import "fmt"

// checkBrokers reports embedded brokers whose disk is full or has failed.
func (x *healthCheck) checkBrokers(p *routerView) error {
	all, err := p.queryIfAllowed("broker")
	if err != nil {
		return err
	}
	for b := range all.all() {
		var problem string
		switch b.text("state") {
		case "full":
			problem = "is full and refuses durable messages: consume its queues or free disk space; the log has the cause"
		case "failed":
			problem = "has failed: " + b.text("lastError")
		default:
			continue
		}
		x.fail(p.router, fmt.Sprintf("Broker %s of router %s %s", b.text("name"), p.router, problem), "qdstat "+p.targetOption()+" --queues")
	}
	return nil
}
