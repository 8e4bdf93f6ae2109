package server

import (
	"fmt"
	"slices"
	"strings"

	"qdrouter/config"
	"qdrouter/security"
)

// A ListenerAccess says, for qdrouterd --check, who may use a listener.
type ListenerAccess struct{ Listener, Connect, Manage string }

// DescribeAccess returns who may connect to each listener of a configuration that has passed [Check], and
// who may manage the router through it (SEC 10).
func DescribeAccess(cfg *config.Config) (list []ListenerAccess) {
	sasl, _, _ := loadSASL(cfg)
	profiles := profilesOf(cfg)
	for _, e := range cfg.Of("listener") {
		p, _ := planListener(e, sasl, profiles)
		name := fmt.Sprintf("%s (role %s)", hostPort(e), e.Str("role"))
		groups, hasPolicy := managingGroups(cfg, e)
		list = append(list, ListenerAccess{name, describeConnect(e, p, hasPolicy), describeManage(e, p.settings, groups, hasPolicy)})
	}
	return list
}

const ownAccountText = "root and the router's account on loopback without a login, and so the clients of a local proxy that runs as either"

func describeConnect(e *config.Entity, p listenerPlan, hasPolicy bool) string {
	who := "any client, without a login"
	switch {
	case p.websocketRefusal != "":
		return "HTTP clients only"
	case e.Has("cluster") && p.profile != nil:
		return "the members of the cluster"
	case e.IsForRouters() && !hasPolicy && len(e.Managers()) > 0:
		who = "as a router, " + describeUsers(e.Managers())
	case e.IsForRouters() && p.settings.AuthenticatePeer && hasPolicy:
		who = "as a router, any user who logs in"
	case e.IsForRouters() && p.settings.AuthenticatePeer:
		who = "as a router, any user who logs in and whom no policy group restricts"
	case e.IsForRouters() && e.InvitesAnonymous():
		who = "as a router, any peer, without a login"
	case e.IsForRouters() && e.TrustsOwnAccount():
		return "as a router, only " + ownAccountText
	case e.IsForRouters():
		return "no router: set up a login, or set authenticatePeer to no"
	case p.settings.AuthenticatePeer:
		who = "any user who logs in"
	}
	where := map[bool]string{true: ", from this machine", false: ", from any machine"}[e.OnLoopback()]
	if p.settings.RequireSSL || p.settings.RequireEncryption {
		where += ", with TLS"
	}
	if hasPolicy {
		where += ", if the policy admits it"
	}
	return who + where
}

func describeManage(e *config.Entity, settings security.ListenerSettings, groups []string, hasPolicy bool) string {
	switch {
	case e.Str("role") == "broker", isHTTP(e) && !e.Bool("websockets") && !e.Bool("console"):
		return "no client"
	case e.IsForRouters() && !hasPolicy:
		return "every router that connects"
	}
	var who []string
	if len(e.Managers()) > 0 {
		who = append(who, describeUsers(e.Managers()))
	}
	who = append(who, groups...)
	if e.Bool("multiTenant") {
		who = append(who, "a tenant that may use its whole address space, within that space")
	}
	if e.TrustsOwnAccount() && !settings.AuthenticatePeer {
		who = append(who, ownAccountText)
	}
	switch {
	case len(who) == 0 && hasPolicy:
		return "no client: set managementScope in a group"
	case len(who) == 0:
		return "no client, but all may look: set managers, or add a listener with host 127.0.0.1"
	case hasPolicy:
		return strings.Join(who, "; ") + "; each as far as its group allows"
	}
	return strings.Join(who, "; ") + "; other clients may look"
}

func describeUsers(managers []string) string {
	if slices.Contains(managers, "*") {
		return "every client"
	}
	return "the users " + strings.Join(managers, ", ")
}

// managingGroups names the groups that a listener's peers can be in, and that may change the router.
// hasPolicy says whether vhost policy applies to the listener.
func managingGroups(cfg *config.Config, listener *config.Entity) (groups []string, hasPolicy bool) {
	if !cfg.Policy().Bool("enableVhostPolicy") || listener.Str("role") == "inter-router" {
		return nil, false
	}
	vhosts := cfg.Of("vhost")
	if i := slices.IndexFunc(vhosts, func(v *config.Entity) bool { return v.Str("hostname") == listener.Str("policyVhost") }); i >= 0 {
		vhosts = vhosts[i : i+1]
	}
	for _, v := range vhosts {
		for _, g := range v.VhostGroups() {
			isGranted := g.NamesManagement() || (g.ListsAgent() && listener.Str("role") != "edge")
			if isGranted && g.Name != "$connector" && g.Bool("allowManagementChanges") && g.Choice("managementScope") != "none" {
				groups = append(groups, fmt.Sprintf("group '%s' of vhost '%s'", g.Name, v.Str("hostname")))
			}
		}
	}
	return groups, true
}
