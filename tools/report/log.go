package report

import (
	"fmt"
	"time"
)

// printLog implements --log (MG 13.14).
func (p *routerView) printLog(bool) error {
	entries, err := p.agent.Log(p.ctx, max(p.opts.Limit, 0))
	if err != nil {
		return err
	}
	for _, e := range entries {
		if len(e) < 6 {
			continue
		}
		seconds, _ := number(e[5])
		fmt.Fprintf(p.out, "%s %s (%s) %s\n", time.Unix(seconds, 0).Format(time.ANSIC), text(e[0]), text(e[1]), p.safeLine(text(e[2])))
	}
	return nil
}
