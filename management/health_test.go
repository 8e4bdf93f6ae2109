package management

import (
	"strings"
	"testing"
	"time"

	"qdrouter/config"
)

// observedServer calls observe while it creates a broker, which stands for loading a large store.
type observedServer struct {
	Server
	observe func()
}

func (s observedServer) CreateBroker(e *config.Entity) error {
	s.observe()
	return s.Server.CreateBroker(e)
}

func (s observedServer) CreateListener(e *config.Entity) error {
	s.observe()
	return s.Server.CreateListener(e)
}

func TestAgentIsStalledByAnOperationButNotByLoading(t *testing.T) {
	const anyTime = -time.Second
	b := newFixture(t, standaloneConf)
	var stalled, patient error
	b.Agent.server = observedServer{b.server, func() { stalled, patient = b.Stalled(anyTime), b.Stalled(time.Hour) }}

	b.want(t, 201, "Created", attrs("port", "1"), "operation=CREATE", "type=listener", "name=x")
	if stalled == nil || !strings.Contains(stalled.Error(), "the management agent is stuck") || patient != nil {
		t.Errorf("during an operation: %v past the limit, %v within it", stalled, patient)
	}
	b.want(t, 201, "Created", attrs(), "operation=CREATE", "type=broker", "name=b")
	defer b.server.Broker("b").Close()
	if stalled != nil {
		t.Errorf("while a broker loads: %v", stalled)
	}
}
