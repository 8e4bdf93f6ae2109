package manage

import (
	"slices"
	"strings"

	"qdrouter/config"
	"qdrouter/internal/access"
	"qdrouter/tools/cli"
)

// An Operation declares what one operation of qdmanage uses of the command line. The checks, the
// help, the man page and the completions all come from this declaration.
type Operation struct {
	cli.Subcommand
	words wordKind
}

// A wordKind says what the arguments after an operation's name are.
type wordKind uint8

const (
	keywordWords   wordKind = iota // NAME=VALUE, as the schema or the Keywords declare
	attributeWords                 // ATTRIBUTE=VALUE of an entity
	columnWords                    // names of attributes
	typeWord                       // at most one entity type
	noWords                        // none, unless the schema has keywords for the entity type
	propertyWords                  // NAME=VALUE, of which only the router knows the meaning
	ownWords                       // the operation is not a Task, and has its own parser
)

// The options of the operations that send one kind of request. All of them take --indent, even if
// they print no JSON, because scripts add that option to every command (MG 12.6).
var (
	agentOptions   = []string{"router", "edge-router", "indent"}
	typeOptions    = slices.Concat([]string{"type"}, agentOptions)
	entityOptions  = slices.Concat([]string{"name", "identity"}, typeOptions)
	keywordOptions = slices.Concat(entityOptions, []string{"properties"})
	customOptions  = slices.Concat(keywordOptions, []string{"body"})
)

// declare returns a row of the table. The first word of usage is the operation's name.
func declare(usage string, words wordKind, options []string, summary, example string) *Operation {
	name, synopsis, _ := strings.Cut(usage, " ")
	o := &Operation{cli.Subcommand{Name: name, Synopsis: synopsis, Summary: summary, Example: strings.TrimSpace(name + " " + example), Options: options}, words}
	if t := typeWithArguments(strings.ToUpper(name)); t != nil {
		for _, a := range t.Arguments[strings.ToUpper(name)] {
			value := map[config.AttrType]string{config.Integer: "N", config.Boolean: "yes"}[a.Type]
			if value == "" {
				value = "TEXT"
			}
			if a.Name == "ifEmpty" { // yes is its default
				value = "no"
			}
			o.keyword(a.Name, value, a.Description)
		}
	}
	return o
}

// declareOwn returns the row of an operation whose arguments are keywords.
func declareOwn(usage, summary, example string) *Operation {
	return declare(usage, keywordWords, keywordOptions, summary, example)
}

// keyword adds an argument of the form NAME=VALUE.
func (o *Operation) keyword(name, value, usage string) *Operation {
	o.Keywords = append(o.Keywords, cli.Keyword{Name: name, Value: value, Usage: usage})
	return o
}

// meaning sets the help text of options that mean something else in this operation.
func (o *Operation) meaning(byOption map[string]string) *Operation {
	o.Meanings = byOption
	return o
}

// backupNeedsOneConnection ends the summary of each backup operation.
const backupNeedsOneConnection = "A backup belongs to its connection and ends with it, so a later qdmanage command cannot read or cancel it. " +
	"To write a backup to a file, use qdcluster --backup FILE."

var table = []*Operation{
	declare("query [--type TYPE] [ATTRIBUTE...]", columnWords, slices.Concat(typeOptions, []string{"network"}),
		"List the entities of a type, with the named attributes or all of them. To select one entity, use read.", "--type queue name msgDepth"),
	declare("create --type TYPE [ATTRIBUTE=VALUE...]", attributeWords, slices.Concat([]string{"name"}, typeOptions, []string{"stdin"}),
		"Create an entity, and print its attributes. get-attributes --type TYPE lists the attributes of a type.", "--type queue --name orders maxCount=1000"),
	declare("read --type TYPE --name NAME", noWords, entityOptions,
		"Print the attributes of one entity.", "--type queue --name orders"),
	declare("update --type TYPE --name NAME ATTRIBUTE=VALUE...", attributeWords, slices.Concat(entityOptions, []string{"stdin"}),
		"Change attributes of an entity, and print all its attributes. An ATTRIBUTE without =VALUE is cleared. A change that drops messages needs ifEmpty=no.", "--type queue --name orders maxCount=5000"),
	declare("delete --type TYPE --name NAME [ARGUMENT=VALUE...]", noWords, keywordOptions,
		"Delete an entity. The arguments need --type queue; ifEmpty and ifUnused also apply to a topic or subscription, and ifEmpty to a broker.", "--type queue --name orders"),

	declare("send ADDRESS [BODY...]", ownWords, []string{"count", "durable", "ttl", "stdin", "body", "properties"},
		"Send one message for each body, and wait until each is accepted.", "orders hello --durable").meaning(map[string]string{
		"count":      "send each body `N` times (default 1)",
		"stdin":      "send one message for each line of standard input",
		"body":       "send the text `BODY`; --body=BODY may start with a hyphen",
		"properties": "give the messages the application properties in `PROPERTIES`, a JSON map",
	}),
	declare("receive ADDRESS", ownWords, []string{"count", "json"},
		"Print the body of a message and accept the message, which removes it from a queue.", "orders --count 3").meaning(map[string]string{
		"count": "receive `N` messages; 0 receives until interrupted (default 1)",
	}),
	declare("bench [ADDRESS]", ownWords, []string{"count", "duration", "rate", "size", "senders", "receivers", "receiver-bus", "queue", "durable",
		"presettled", "request", "in-flight", "credit", "address-prefix", "allow-shared", "fanout", "json", "router", "edge-router"},
		"Send and receive at a fresh address, and print the rate, the latency and any loss. An ADDRESS or a topic needs --allow-shared.", "--queue --durable --rate 5000").meaning(map[string]string{
		"count":       "send `N` messages in all",
		"durable":     "send durable messages, and store the queue on disk",
		"json":        "print the result as JSON",
		"router":      "create the queue at the router `ROUTER-ID`",
		"edge-router": "create the queue at the edge router `EDGE-ROUTER-ID`",
	}),
	declare("export", ownWords, []string{"format", "unsaved", "router", "edge-router"},
		"Print a router's running entities as a configuration file, without passwords.", "--unsaved"),

	declare("apply FILE", ownWords, []string{"dry-run", "yes", "serial", "all", "wait-timeout", "router"},
		"Give a fleet a new shared file through a hub: print what each router gains and loses, ask, publish, and wait until the hubs and the connected sites have applied it.", "network.conf"),

	declareOwn("browse QUEUE [ARGUMENT=VALUE...]", "Print a queue's messages without removing them. --name or --identity can select the queue instead.", "orders count=3"),
	declareOwn("purge --name QUEUE [ARGUMENT=VALUE...]", "Remove all or selected messages from a queue.", `--name orders "selector=customer = 'acme'"`),
	declareOwn("move --name QUEUE to=QUEUE [ARGUMENT=VALUE...]", "Move all or selected messages to the end of another queue.", "--name orders to=archive count=10"),
	declareOwn("replay --name QUEUE [ARGUMENT=VALUE...]", "Return dead letters to the queues that they came from.", "--name dead-letters origin=orders"),
	declareOwn("resume-flow --name QUEUE", "Resume the paused senders of a queue without waiting for the queue to empty.", "--name orders"),
	declareOwn("promote --name NAME [force=yes]",
		"Make the replica of another site's queue live. With --type topic or --type replicationBridge, promote a topic or all replicas of a bridge.", "--name orders"),
	declareOwn("resume --name BRIDGE", "Restart a replicationBridge that has stopped at a gap, and resync its replicas.", "--name from-berlin"),
	declareOwn("forget --name ROUTER:BROKER", "Make every router forget the queues and topics of an offline broker.", "--name Lisbon:broker"),
	declareOwn("drain [timeoutSeconds=N]", "Move the router's clients, transit traffic and cluster leadership elsewhere. The router then exits.", "timeoutSeconds=60"),

	declareOwn("transfer --name MEMBER", "Transfer the leadership of a cluster to a member.", "--name B"),
	declareOwn("add --name MEMBER [address=HOST:PORT]", "Add a running member to its cluster. The member's current data is moved to a backup directory.", "--name D"),
	declareOwn("remove --name MEMBER", "Remove a permanently lost member from its cluster.", "--name C"),
	declareOwn("stop --name MEMBER", "Stop a member of a cluster until its router is restarted.", "--name C"),
	declareOwn("stop-all --name MEMBER", "Stop all members of a member's cluster, with the same messages in all their stores.", "--name A"),
	declareOwn("recover --name MEMBER", "After the permanent loss of a majority, form a new cluster from this router's member and its data alone.", "--name A"),
	declareOwn("backup --name BROKER", "Start a backup of a broker's durable queues, and print its backupId. "+backupNeedsOneConnection, "--name broker"),
	declareOwn("backup-read --name BROKER backupId=ID", "Print the next bytes of a backup. "+backupNeedsOneConnection, "--name broker backupId=ID"),
	declareOwn("backup-cancel --name BROKER backupId=ID", "Cancel an unfinished backup. "+backupNeedsOneConnection, "--name broker backupId=ID"),

	declareOwn("get-log [limit=N]", "Print the newest entries of the router's log.", "limit=20").keyword("limit", "N", "number of entries. Defaults to all"),
	declareOwn("get-lines --type tap --name NAME", "Print the new lines of a tap. Only the connection that has created the tap may do so: use qdstat --tap.", "--type tap --name NAME"),
	declareOwn("get-routers", "List the brokers of the network with their routers.", ""),
	declare("get-mgmt-nodes", noWords, agentOptions, "List the management addresses of the network's interior routers.", ""),
	declare("get-types [--type TYPE]", typeWord, typeOptions, "List the entity types with their base types.", ""),
	declare("get-attributes [--type TYPE]", typeWord, typeOptions, "List the entity types with their attributes.", "--type queue"),
	declare("get-operations [--type TYPE]", typeWord, typeOptions, "List the entity types with their operations.", "--type queue"),
	declare("get-annotations [--type TYPE]", typeWord, typeOptions, "List the entity types with their annotations, which are always empty.", ""),
	declareOwn("get-schema", "Print the schema of all entity types.", ""),
	declareOwn("get-json-schema [indent=N]", "Print the schema as the router formats it.", "indent=2").keyword("indent", "N", "columns by which the router indents the JSON"),
}

// Lookup returns the operation with that name, in any case. An operation that the table lacks may
// be one of a newer router, so it uses everything that a request can carry.
func Lookup(name string) (o *Operation, declared bool) {
	for _, o := range table {
		if strings.EqualFold(o.Name, name) {
			return o, true
		}
	}
	return &Operation{cli.Subcommand{Name: name, Options: customOptions}, propertyWords}, false
}

// Subcommands returns the declared operations, for the help and the completions.
func Subcommands() (all []cli.Subcommand) {
	for _, o := range table {
		all = append(all, o.Subcommand)
	}
	return all
}

// Names returns the names of the declared operations.
func Names() (names []string) {
	for _, o := range table {
		names = append(names, o.Name)
	}
	return names
}

// IsTask reports whether [Parse] handles the operation. Send, receive, bench, export and apply have their own parsers.
func (o *Operation) IsTask() bool { return o.words != ownWords }

// changes reports whether the operation may change something. CALLME only echoes its request.
func (o *Operation) changes() bool {
	return access.Changes(o.Name) && !strings.EqualFold(o.Name, "CALLME")
}

func (o *Operation) uses(option string) bool { return slices.Contains(o.Options, option) }

func (o *Operation) keywordNames() (names []string) {
	for _, k := range o.Keywords {
		names = append(names, k.Name)
	}
	return names
}

// typeWithArguments returns the first of the entity types that declare the most arguments for an operation, or nil.
func typeWithArguments(operation string) (most *config.EntityType) {
	for _, t := range config.Types() {
		if arguments, ok := t.Arguments[operation]; ok && (most == nil || len(arguments) > len(most.Arguments[operation])) {
			most = t
		}
	}
	return most
}
