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

// printAllEntities implements --all-entities (MG 13.2). It omits the vhost groups, whose table is very wide.
func (p *routerView) printAllEntities(frame bool) error {
	if err := p.printFrame(frame); err != nil {
		return err
	}
	for _, show := range []func(*routerView, bool) error{
		(*routerView).printLinks, (*routerView).printAddresses, (*routerView).printConnections, (*routerView).printAutoLinks, (*routerView).printLinkRoutes,
		(*routerView).printGeneral, (*routerView).printMemory, (*routerView).printPolicy, (*routerView).printVhosts, (*routerView).printVhostStats,
	} {
		if err := show(p, false); err != nil {
			return err
		}
		fmt.Fprintln(p.out)
	}
	return nil
}
