package main

import (
	"fmt"
	"strings"

	"qdrouter/config"
	"qdrouter/tools/cli"
	"qdrouter/tools/tool"
)

// manPages returns the man pages by file name. usage is what qdrouterd prints for
// --help.
func manPages(usage string) map[string]string {
	return map[string]string{
		"qdrouterd.8":      qdrouterdPage(usage),
		"qdrouterd.conf.5": confPage(),
		"qdstat.8":         qdstatPage(tool.Qdstat("")),
		"qdmanage.8":       qdmanagePage(tool.Qdmanage("")),
		"qdusers.8":        qdusersPage(tool.Qdusers("")),
		"qdcluster.8":      qdclusterPage(tool.Qdcluster("", tool.Stores{})),
		"qdreplicate.8":    qdreplicatePage(tool.Qdreplicate("")),
	}
}

// A routerOption is one option in the usage text of qdrouterd.
type routerOption struct{ term, text string }

// routerOptions parses the usage text of qdrouterd. Each option starts a line, and its description may continue on the following
// lines.
func routerOptions(usage string) []routerOption {
	var options []routerOption
	for line := range strings.Lines(usage) {
		trimmed := strings.TrimSpace(line)
		switch {
		case strings.HasPrefix(trimmed, "-"):
			column := strings.Index(trimmed, "--")
			end := column + strings.IndexByte(trimmed[column:]+" ", ' ')
			options = append(options, routerOption{trimmed[:end], strings.TrimSpace(trimmed[end:])})
		case trimmed == "" && len(options) > 0:
			return options
		case len(options) > 0:
			options[len(options)-1].text += " " + trimmed
		}
	}
	return options
}

func qdrouterdPage(usage string) string {
	r := newRoff("qdrouterd", "8", "router for AMQP 1.0 messages")
	r.section("SYNOPSIS")
	r.paragraph("qdrouterd [OPTIONS]")
	r.paragraph("qdrouterd --reload [-c PATH | PID]")
	r.section("DESCRIPTION")
	r.paragraph(`Clients connect to the router to send messages to an address or to receive from one. The router
forwards each message to the consumers of its address, and relays settlement end to end. It stores messages only for
addresses that have a queue.`)
	r.paragraph(`Without a configuration file it runs as a standalone router that listens on localhost only.`)
	r.section("OPTIONS")
	for _, o := range routerOptions(usage) {
		r.item(o.term, capitalize(o.text)+".")
	}
	r.section("SIGNALS")
	r.item("SIGTERM, SIGQUIT, SIGINT", "Stop the router. The first SIGTERM drains it if the network has queues or topics, or if presettled messages are waiting or arriving; see drainOnSigterm.")
	r.item("SIGHUP", `Reload the configuration and apply the changes that need no restart: listeners, connectors,
addresses, link routes, autolinks, exchanges, bindings, brokers, queues, replication, TLS profiles, policy, vhosts, tracing,
log settings, messageMemory, queuePlacement and the members of a cluster. A warning names any change that needs a restart.
Log files are reopened.`)
	r.section("EXIT STATUS")
	r.item("0", "The router was stopped by SIGTERM or SIGQUIT, or the requested information was printed. With --reload: every change is applied or in progress.")
	r.item("1", "The command line or the configuration is invalid, or the router could not start. With --reload: a change has failed, or no router has answered.")
	r.item("3", "With --reload: a change needs a restart.")
	r.paragraph("After SIGINT the router shuts down and then terminates by that signal, which a shell reports as status 130.")
	r.section("FILES")
	r.item("/etc/qpid-dispatch/qdrouterd.conf", "The default configuration file. See qdrouterd.conf(5).")
	seeAlso(r, "qdrouterd.conf(5)", "qdstat(8)", "qdmanage(8)")
	return r.String()
}

func seeAlso(r *roff, pages ...string) {
	r.section("SEE ALSO")
	r.paragraph(strings.Join(pages, ", "))
}

// commandOptions adds the OPTIONS section of a tool.
func commandOptions(r *roff, c *cli.Command) {
	for _, s := range c.Sections() {
		if s.Title == "" {
			r.section("OPTIONS")
		} else {
			r.subsection(s.Title)
		}
		if s.Intro != "" {
			r.paragraph(s.Intro)
		}
		for _, o := range s.Options {
			term := "--" + o.Long
			if o.Short != "" {
				term = "-" + o.Short + ", " + term
			}
			if o.Value != "" {
				term += " " + o.Value
			}
			r.item(term, capitalize(o.Usage)+".")
		}
	}
	r.paragraph("A long option may be abbreviated to any unique prefix. In scripts, write the full names, because a new option can make a prefix ambiguous.")
}

// toolFooter adds the EXIT STATUS and SEE ALSO sections of a tool that connects to a router.
func toolFooter(r *roff, see ...string) {
	r.section("EXIT STATUS")
	r.item("0", "Success.")
	r.item("1", "The router was unreachable or refused the request; the reason is on standard output. Also after an interrupt.")
	r.item("2", "Usage error; the reason is on standard error.")
	seeAlso(r, see...)
}

func qdstatPage(c *cli.Command) string {
	r := newRoff("qdstat", "8", "show the status of a router")
	r.section("SYNOPSIS")
	r.verbatim(c.Usage())
	r.section("DESCRIPTION")
	r.paragraph(`qdstat queries the management agent of a router and prints tables of its connections, links, addresses and
other entities. /usr/share/doc/qdrouter/docs/reference/details/tools.md explains the columns.`)
	r.paragraph(`--all-routers includes edge routers only with --events and --top. For another report of an edge router, use -d.`)
	commandOptions(r, c)
	r.section("JSON")
	r.paragraph(`--json prints a map with the keys "version" (1), "date", "report" (the name of the option) and "routers", a list
with one map per router. That map has the router's "id" and the report's entities, with their management attributes
as keys. With --watch each document is one line, and each entity has the rates of its counters under
"perSecond".`)
	r.section("EXAMPLES")
	r.verbatim("qdstat -b 127.0.0.1:5672 -c\nqdstat -l --watch 2\nqdstat --all-routers -a --json")
	toolFooter(r, "qdmanage(8)", "qdrouterd(8)")
	return r.String()
}

func qdmanagePage(c *cli.Command) string {
	r := newRoff("qdmanage", "8", "read and change the management entities of a router")
	r.section("SYNOPSIS")
	r.verbatim(c.Usage())
	r.section("DESCRIPTION")
	r.paragraph(`qdmanage sends one operation to the management agent of a router and prints the reply as JSON. Attributes are
given as NAME=VALUE arguments or, with --stdin, as a JSON map or a list of maps.`)
	r.section("OPERATIONS")
	for _, op := range c.Subcommands {
		r.item(strings.TrimSpace(op.Name+" "+op.Synopsis), op.Summary)
	}
	r.paragraph(`qdmanage help OPERATION shows the arguments and options of one operation, with an example. An operation that
changes something refuses an option that it would ignore. One that only reads warns on standard error.`)
	commandOptions(r, c)
	r.section("EXAMPLES")
	r.verbatim(`qdmanage query --type listener
qdmanage create --type address prefix=news distribution=multicast
qdmanage update --type log --name log/SERVER enable=debug+
qdmanage update --type connection --identity 7 adminStatus=deleted
qdmanage browse --name orders count=3
qdmanage move --name orders to=archive`)
	toolFooter(r, "qdstat(8)", "qdrouterd.conf(5)")
	return r.String()
}

func qdclusterPage(c *cli.Command) string {
	r := newRoff("qdcluster", "8", "inspect and administer a broker cluster")
	r.section("SYNOPSIS")
	r.verbatim(c.Usage())
	r.section("DESCRIPTION")
	r.paragraph(`qdcluster connects to any member of a brokerCluster to show the cluster's status, to stop, add or remove members, or to
recover from the loss of a majority. With "store" in place of a router address it works on the dataDir of a stopped router. See /usr/share/doc/qdrouter/docs/operate/clusters.md.`)
	r.paragraph(`--backup writes a backup of a running broker, whether or not it is clustered. "store --restore" restores it, and
"store --salvage" recovers the readable messages of a damaged store. --backup and --salvage exit with status 3 if they wrote their
result but messages are, or may be, lost. See /usr/share/doc/qdrouter/docs/operate/recovery.md.`)
	commandOptions(r, c)
	r.section("EXAMPLES")
	r.verbatim("qdcluster 10.0.0.1\nqdcluster 10.0.0.1 --transfer Router.B\nqdcluster 10.0.0.3 --recover\nqdcluster store --check /var/lib/qdrouterd\n" +
		"qdcluster 10.0.0.1 --backup queues.backup\nqdcluster store --restore queues.backup --into /var/lib/qdrouterd")
	toolFooter(r, "qdstat(8)", "qdrouterd.conf(5)")
	return r.String()
}

func qdreplicatePage(c *cli.Command) string {
	r := newRoff("qdreplicate", "8", "show and promote the replicas of queues between sites")
	r.section("SYNOPSIS")
	r.verbatim(c.Usage())
	r.section("DESCRIPTION")
	r.paragraph(`qdreplicate shows which queues of a router are replicated to or from another site, and their replication lag. For a site
failover, it promotes replicas to live queues. See /usr/share/doc/qdrouter/docs/operate/second-site.md.`)
	commandOptions(r, c)
	r.section("EXAMPLES")
	r.verbatim("qdreplicate 10.0.1.1\nqdreplicate 10.0.1.1 --promote from-a\nqdreplicate 10.0.1.1 --resume from-a")
	toolFooter(r, "qdstat(8)", "qdrouterd.conf(5)")
	return r.String()
}

func qdusersPage(c *cli.Command) string {
	r := newRoff("qdusers", "8", "manage the users that may log in to a router")
	r.section("SYNOPSIS")
	r.verbatim(c.Usage())
	r.section("DESCRIPTION")
	r.paragraph(`qdusers edits the file named by usersFile in the router section of qdrouterd.conf. The file stores verifiers,
not passwords, for PLAIN and for SCRAM with SHA-1, SHA-256 and SHA-512. The router needs no reload. Within seconds, it
closes the connections of a removed user or a replaced password.`)
	r.section("OPERATIONS")
	r.item("add USER", "Add a user. Creates the file if it does not exist.")
	r.item("change USER", "Change a user's password. With --keep-former, the present password stays valid.")
	r.item("drop-former USER", "End the password that change --keep-former has kept.")
	r.item("remove USER", "Remove a user.")
	r.item("list", "List the user names.")
	commandOptions(r, c)
	r.section("EXAMPLES")
	r.verbatim("qdusers add alice\nqdusers -f users change alice < password")
	r.section("EXIT STATUS")
	r.item("0", "Success.")
	r.item("1", "The operation failed and the file is unchanged; the reason is on standard output.")
	r.item("2", "Usage error; the reason is on standard error.")
	seeAlso(r, "qdrouterd.conf(5)", "qdrouterd(8)")
	return r.String()
}

func confPage() string {
	r := newRoff("qdrouterd.conf", "5", "configuration of qdrouterd")
	r.section("DESCRIPTION")
	r.paragraph(`The file is a list of sections. A section is a name followed by attributes in braces, one attribute per line. A hash
sign starts a comment. A value may be a JSON map or list.`)
	r.verbatim(`listener {
    host: 127.0.0.1
    port: 5672   # the default
}`)
	r.paragraph(`A file whose name ends in .json, .yaml or .yml has the same sections in that format.
qdrouterd --check validates the file without starting the router.`)
	r.section("SECTIONS")
	for _, t := range config.Types() {
		if !t.Section && t.Kind != config.KindEmbedded {
			continue
		}
		r.subsection(t.ShortName())
		text := capitalize(t.Description) + "."
		if t.Singleton {
			text += " At most one."
		}
		if t.Deprecated {
			text += " Deprecated."
		}
		if t.Kind == config.KindEmbedded {
			text += " Not a section: it is the value of an entry in a vhost's groups map."
		}
		r.paragraph(text)
		own, shared := splitShared(t, t.AllAttributes())
		for _, a := range own {
			if isSetting(t, a) {
				r.item(a.Name, attributeText(a))
			}
		}
		for _, s := range shared {
			r.paragraph(fmt.Sprintf("The section %s also has these settings of the section %s: %s.", t.ShortName(), s.origin.ShortName(), strings.Join(s.names(), ", ")))
		}
	}
	seeAlso(r, "qdrouterd(8)", "qdmanage(8)")
	return r.String()
}

// isSetting reports whether an attribute can be set in the configuration file. The router sets all others.
func isSetting(t *config.EntityType, a config.Attribute) bool {
	switch {
	case a.Name == "type" || a.Name == "identity":
		return false
	case a.Name == "name" && t.Kind == config.KindEmbedded:
		return false
	}
	// Vhosts have limits that management must not set.
	return a.Create || a.Update || a.Required || t.Name == "vhost" || t.Kind == config.KindEmbedded || t.Deprecated
}

func attributeText(a config.Attribute) string {
	var notes []string
	if a.Type == config.Enum {
		notes = append(notes, "one of "+strings.Join(a.Enum, ", "))
	} else if a.Fractional {
		notes = append(notes, "number")
	} else {
		notes = append(notes, string(a.Type))
	}
	if a.Required {
		notes = append(notes, "required")
	}
	if a.Default != nil && a.Default != "" {
		notes = append(notes, fmt.Sprintf("default %v", a.Default))
	}
	if a.Deprecated {
		notes = append(notes, "deprecated")
	}
	if a.DeprecationName != "" {
		notes = append(notes, "formerly "+a.DeprecationName)
	}
	return fmt.Sprintf("%s (%s).", capitalize(a.Description), strings.Join(notes, "; "))
}
