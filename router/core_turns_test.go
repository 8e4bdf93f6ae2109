package router

import (
	"sync"
	"testing"
)

// A hookedLog calls onLog whenever the router considers a log line, as the core does at the end of each link.
type hookedLog struct {
	Logger
	onLog func()
}

func (l *hookedLog) Enabled(module string, level Level) bool {
	if l.onLog != nil {
		l.onLog()
	}
	return l.Logger.Enabled(module, level)
}

func TestLossOfManyLinksLetsOtherEventsPass(t *testing.T) {
	const consumers = 4 * linksPerStep
	log := &hookedLog{}
	g := newRig(t, func(o *Options) { log.Logger, o.Log = o.Log, log })
	p := g.peer(nil)
	for range consumers {
		p.receiver("a", 1)
	}
	g.run()
	remaining := func() int {
		links, _ := g.r.links.all()
		return len(links)
	}
	left := make(chan int, 1)
	var once sync.Once
	log.onLog = func() {
		if remaining() < consumers {
			once.Do(func() { g.r.postCall(func(*core) { left <- remaining() }) })
		}
	}
	p.die()
	g.run()
	if n := <-left; n < consumers-linksPerStep {
		t.Errorf("an event has waited for the end of %d links, want at most %d", consumers-n, linksPerStep)
	}
	g.wantNoAddress(t, "M0a")
}
