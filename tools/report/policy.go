package report

import (
	"cmp"
	"fmt"

	"qdrouter/management/client"
)

// printPolicy implements -p (MG 13.12).
func (p *routerView) printPolicy(frame bool) error {
	policies, err := p.queryAndFrame(frame, "policy", nil, 0)
	if err != nil {
		return err
	}
	texts := selectColumns("policy", "policyDir defaultVhost")
	for i, c := range texts {
		texts[i].cell = func(r row) string { return cmp.Or(c.cell(r), "(nil)") }
	}
	p.printTable(policies.attributeTable("Policy Configuration", append(
		selectColumns("policy", "maxConnections maxMessageSize enableVhostPolicy enableVhostNamePatterns"), texts...)))
	p.printTable(policies.attributeTable("\nPolicy Status", append(
		selectColumns("policy", "connectionsProcessed connectionsDenied connectionsCurrent linksDenied maxMessageSizeDenied totalDenials"),
		addedColumns("policy", "")...)))
	return nil
}

// printVhosts implements --vhosts (MG 13.13).
func (p *routerView) printVhosts(bool) error {
	vhosts, err := p.query("vhost", nil, 0)
	if err != nil {
		return err
	}
	if vhosts.Len() == 0 {
		fmt.Fprintln(p.out, "No Vhosts")
		return nil
	}
	p.printTable(vhosts.table("Vhosts", p.tableColumns("vhost",
		"hostname maxConnections maxMessageSize maxConnectionsPerUser maxConnectionsPerHost allowUnknownUser groups",
		column{head: "groups", cell: func(r row) string { return plainNumber(int64(len(groupsOf(r)))) }}), -1))
	return nil
}

func groupsOf(vhost row) client.Map {
	groups, _ := vhost.get("groups").(client.Map)
	return groups
}

// groupNumbers and groupFlags are the columns of the table of groups.
var (
	groupNumbers = []string{
		"maxConnectionsPerUser", "maxConnectionsPerHost", "maxMessageSize", "maxFrameSize", "maxSessionWindow",
		"maxSessions", "maxSenders", "maxReceivers",
	}
	groupFlags = []string{
		"allowDynamicSource", "allowAnonymousSender", "allowUserIdProxy", "allowWaypointLinks",
		"allowDynamicLinkRoutes", "allowAdminStatusUpdate", "allowFallbackLinks",
	}
	groupTexts = []string{"users", "remoteHosts", "sources", "targets", "sourcePattern", "targetPattern"}
)

// groupDefaults holds the attribute definitions of user groups from the router's schema.
type groupDefaults struct{ attributes client.Map }

func (p *routerView) groupDefaults() (groupDefaults, error) {
	body, err := p.agent.Get(p.ctx, "GET-SCHEMA", "")
	schema, _ := body.(client.Map)
	return groupDefaults{schema.Map("entityTypes").Map("vhostUserGroupSettings").Map("attributes")}, err
}

// setting returns a group's own value of a setting, else the default if there is one.
func (d groupDefaults) setting(group client.Map, name string) (any, bool) {
	if v, ok := group.Get(name); ok {
		return v, true
	}
	return d.attributes.Map(name).Get("default")
}

// printVhostGroups implements --vhostgroups (MG 13.13). The defaults come from the router's schema.
func (p *routerView) printVhostGroups(bool) error {
	vhosts, err := p.query("vhost", nil, 0)
	if err != nil {
		return err
	}
	defaults, err := p.groupDefaults()
	if err != nil {
		return err
	}
	if vhosts.Len() == 0 {
		fmt.Fprintln(p.out, "No Vhosts")
		return nil
	}

	summary := table{title: "Vhost Groups", heads: []string{"vhost", "group"}}
	var details []table
	for _, name := range groupNumbers {
		if name != "maxMessageSize" || vhosts.has(name) {
			summary.heads = append(summary.heads, name)
		}
	}
	summary.heads = append(summary.heads, groupFlags...)
	for vhost := range vhosts.all() {
		for _, e := range groupsOf(vhost) {
			group, _ := e.Value.(client.Map)
			cells := []string{vhost.text("hostname"), e.Key}
			for _, name := range summary.heads[len(cells) : len(summary.heads)-len(groupFlags)] {
				cells = append(cells, settingText(defaults.setting, group, name, plainNumber, "(nil)"))
			}
			for _, name := range groupFlags {
				cells = append(cells, settingText(defaults.setting, group, name, text, "False"))
			}
			summary.add(cells...)

			detail := table{
				title: fmt.Sprintf("\nVhost '%s' UserGroup '%s'", vhost.text("hostname"), e.Key),
				heads: []string{"attr", "value"},
			}
			detail.add("vhost", vhost.text("hostname"))
			detail.add("group", e.Key)
			for _, name := range groupTexts {
				detail.add(name, settingText(defaults.setting, group, name, text, "(nil)"))
			}
			for _, name := range addedGroupSettings {
				if v, _ := group.Get(name); v != nil && text(v) != "0" {
					detail.add(name, text(v))
				}
			}
			details = append(details, detail)
		}
	}
	p.printTable(summary)
	for _, detail := range details {
		p.printTable(detail)
	}
	return nil
}

// settingText formats a setting of a group, or returns absent if it has no value.
func settingText(setting func(client.Map, string) (any, bool), group client.Map, name string, show func(any) string, absent string) string {
	if v, ok := setting(group, name); ok {
		return show(v)
	}
	return absent
}

// printVhostStats implements --vhoststats (MG 13.13).
func (p *routerView) printVhostStats(bool) error {
	stats, err := p.query("vhostStats", nil, 0)
	if err != nil {
		return err
	}
	if stats.Len() == 0 {
		fmt.Fprintln(p.out, "No Vhost Stats")
		return nil
	}
	p.printTable(stats.table("Vhost Stats", p.tableColumns("vhostStats", "hostname connectionsApproved connectionsDenied connectionsCurrent "+
		"sessionDenied senderDenied receiverDenied maxMessageSizeDenied"), -1))

	users := table{title: "\nVhost User Stats", heads: []string{"vhost", "user", "remote hosts"}}
	for r := range stats.all() {
		state, _ := r.get("perUserState").(client.Map)
		for _, e := range state {
			users.add(r.text("hostname"), e.Key, text(e.Value))
		}
	}
	p.printTable(users)
	p.printRateStats(stats)
	return nil
}
