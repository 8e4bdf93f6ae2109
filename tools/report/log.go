package report

import (
	"fmt"
	"slices"
	"time"

	"qdrouter/management/client"
)

// readLog returns the router's latest log entries, or all if limit is not positive. Each has the module, level, text, file, line and time.
func (p *routerView) readLog(limit int) ([][]any, error) {
	entries, err := p.agent.Log(p.ctx, max(limit, 0))
	return slices.DeleteFunc(entries, func(e []any) bool { return len(e) < 6 }), err
}

func timeOfEntry(entry []any) time.Time {
	seconds, _ := number(entry[5])
	return time.Unix(seconds, 0)
}

// printLog implements --log (MG 13.14).
func (p *routerView) printLog(bool) error {
	entries, err := p.readLog(p.opts.Limit)
	for _, e := range entries {
		fmt.Fprintf(p.out, "%s %s (%s) %s\n", timeOfEntry(e).Format(time.ANSIC), text(e[0]), text(e[1]), p.safeLine(text(e[2])))
	}
	return err
}

func (p *routerView) logObjects() (any, error) {
	entries, err := p.readLog(p.opts.Limit)
	log := []any{}
	for _, e := range entries {
		log = append(log, client.Map{
			{Key: "date", Value: timeOfEntry(e).UTC().Format(time.RFC3339)}, {Key: "module", Value: e[0]}, {Key: "level", Value: e[1]},
			{Key: "text", Value: e[2]}, {Key: "file", Value: e[3]}, {Key: "line", Value: e[4]},
		})
	}
	return log, err
}
