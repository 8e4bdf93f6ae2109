package server

import (
	"qdrouter/config"
	"qdrouter/web/console"
)

// consoleWarnings returns a warning for each listener that is to serve the web console, if this program was built without it.
func consoleWarnings(cfg *config.Config) (warnings []*config.Problem) {
	for _, e := range cfg.Of("listener") {
		if e.Bool("console") && !console.Built() {
			warnings = append(warnings, e.Problem("console", "", hostPort(e)+
				": this qdrouterd was built without the web console, so the page is not served. Install npm and build with make"))
		}
	}
	return warnings
}
