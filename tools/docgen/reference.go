package main

import (
	"fmt"
	"slices"
	"strings"

	"qdrouter/config"
	"qdrouter/internal/problem"
	"qdrouter/tools/report"
)

const generatedNotice = "*Generated from the schema by `make docs`. Do not edit.*\n"

// referencePages returns the pages of docs/reference.
func referencePages() map[string]string {
	pages := map[string]string{
		"docs/reference/README.md":     indexPage(),
		"docs/reference/operations.md": operationsPage(),
		"docs/reference/json.md":       jsonPage(),
	}
	for _, t := range config.Types() {
		pages["docs/reference/"+pageName(t)] = entityPage(t)
	}
	return pages
}

func pageName(t *config.EntityType) string { return t.ShortName() + ".md" }

func pageLink(t *config.EntityType) string {
	return fmt.Sprintf("[%s](%s)", t.ShortName(), pageName(t))
}

// kinds lists the kinds of entity types with their headings, in the order of the index.
var kinds = []struct {
	kind  config.Kind
	title string
}{
	{config.KindConfiguration, "Configuration"},
	{config.KindOperational, "State of the running router"},
	{config.KindEmbedded, "Parts of other entities"},
	{config.KindManagement, "Management agent"},
	{config.KindTest, "Test types"},
	{config.KindBase, "Base types"},
}

func indexPage() string {
	var b strings.Builder
	b.WriteString("# Reference\n\n" + generatedNotice + `
Every entity type of qdrouterd, with all attributes, as used in the configuration file and in management requests. See also the management
[operations](operations.md), the [JSON output](json.md) of qdstat, the [metrics](metrics.md), and [the manual](../../README.md#documentation).
`)
	for _, k := range kinds {
		fmt.Fprintf(&b, "\n## %s\n\n", k.title)
		for _, t := range config.Types() {
			if t.Kind == k.kind {
				fmt.Fprintf(&b, "- %s: %s\n", pageLink(t), t.Description)
			}
		}
	}
	return b.String()
}

func entityPage(t *config.EntityType) string {
	var b strings.Builder
	fmt.Fprintf(&b, "# %s\n\n%s\n%s.\n\n", t.ShortName(), generatedNotice, capitalize(t.Description))
	fmt.Fprintf(&b, "- Type: `%s`\n", t.LongName)
	switch {
	case t.Section:
		fmt.Fprintf(&b, "- In the configuration file: section `%s`\n", t.ShortName())
	case t.Kind == config.KindEmbedded:
		b.WriteString("- In the configuration file: a map inside another section\n")
	}
	if len(t.Bases) > 0 {
		var bases []string
		for _, name := range t.Bases {
			bases = append(bases, pageLink(config.TypeByName(name)))
		}
		fmt.Fprintf(&b, "- Inherits from: %s\n", strings.Join(bases, ", "))
	}
	if t.New {
		b.WriteString("- Not in Qpid Dispatch 1.19\n")
	}
	if len(t.Operations) > 0 {
		fmt.Fprintf(&b, "- [Operations](operations.md): %s\n", strings.Join(slices.Concat(t.Operations, t.Unannounced), ", "))
	}
	if t.Singleton {
		b.WriteString("- At most one instance\n")
	}
	if t.Deprecated {
		b.WriteString("- Deprecated: accepted, but has no effect\n")
	}
	b.WriteString(`
## Attributes

| attribute | type | default | required | at CREATE | live change | meaning |
| --- | --- | --- | --- | --- | --- | --- |
`)
	attributes := t.AllAttributes()
	if len(t.Columns) == 0 {
		attributes = slices.Concat(attributes, t.Unlisted)
	}
	attributes, shared := splitShared(t, attributes)
	for _, a := range attributes {
		fmt.Fprintf(&b, "| `%s` | %s | %s | %s | %s | %s | %s |\n",
			a.Name, typeText(a), defaultText(a), yesNo(a.Required || a.Name == "name" && config.NameRequired(t)), yesNo(a.Create), liveChange(t, a), escapeCell(describeAttribute(a))+deprecationNote(a))
	}
	for _, s := range shared {
		fmt.Fprintf(&b, "\nA %s also has these [settings of a %s](%s#attributes): `%s`.\n", t.ShortName(), s.origin.ShortName(), pageName(s.origin), strings.Join(s.names(), "`, `"))
	}
	if shared != nil && !t.Allows("UPDATE") {
		b.WriteString("\nTo change any of these settings, delete the template and create it again.\n")
	}
	b.WriteString(`
*at CREATE*: the attribute may be set when the entity is created. *live change*: *yes* means by UPDATE; *recreate* means by
deleting the entity and creating it again while the router runs; *no* means that management cannot change it, although a
[reload](../operate/configuration.md#reload-the-configuration) may.
`)
	if t.Name == "problem" {
		b.WriteString(problemKinds())
	}
	if len(t.Arguments) > 0 {
		b.WriteString("\n## Arguments of operations\n\n| operation | argument | meaning |\n| --- | --- | --- |\n")
		for _, op := range t.Operations {
			for _, a := range t.Arguments[op] {
				fmt.Fprintf(&b, "| %s | `%s` | %s: %s |\n", op, a.Name, typeText(a), escapeCell(a.Description))
			}
		}
	}
	if len(t.Columns) > 0 {
		b.WriteString(`
## Columns of QUERY

| column | AMQP type | may be null |
| --- | --- | --- |
`)
		for _, c := range t.Columns {
			fmt.Fprintf(&b, "| `%s` | %s | %s |\n", c.Name, c.Type, yesNo(c.Nullable))
		}
		for _, a := range t.Unlisted {
			fmt.Fprintf(&b, "\n`%s`: %s.\n", a.Name, a.Description)
		}
	}
	return b.String()
}

// problemKinds returns the section with the kinds of problems.
func problemKinds() string {
	var b strings.Builder
	b.WriteString("\n## Kinds\n\n`qdstat --doctor` rates the *strict* kinds one step higher, so it fails on their warnings.\n\n| kind | meaning | remedy |\n| --- | --- | --- |\n")
	ratings := map[problem.Rating]string{problem.Strict: " (strict)", problem.AlwaysFails: " (always fails)"}
	for _, d := range problem.Kinds {
		fmt.Fprintf(&b, "| `%s`%s | %s. | %s. |\n", d.Kind, ratings[d.Doctor], d.Meaning, capitalize(d.Remedy))
	}
	return b.String()
}

// capitalize upper-cases the first letter of text.
func capitalize(text string) string { return strings.ToUpper(text[:1]) + text[1:] }

// escapeCell escapes text for a Markdown table cell.
func escapeCell(text string) string { return strings.NewReplacer("|", `\|`, "*", `\*`).Replace(text) }

func yesNo(b bool) string {
	if b {
		return "yes"
	}
	return "no"
}

func typeText(a config.Attribute) string {
	if a.Fractional {
		return "number"
	}
	if a.Type != config.Enum {
		return string(a.Type)
	}
	return "one of `" + strings.Join(slices.Concat(a.Enum, a.NewTags), "`, `") + "`"
}

func defaultText(a config.Attribute) string {
	switch v := a.Default.(type) {
	case nil:
		return ""
	case string:
		if v == "" {
			return "empty"
		}
	}
	return fmt.Sprintf("`%v`", a.Default)
}

// liveChange returns the "live change" column: how an attribute can be changed while the router runs.
func liveChange(t *config.EntityType, a config.Attribute) string {
	recreatable := a.Create && t.Allows("CREATE") && t.Allows("DELETE")
	switch {
	case a.Update && (t.Allows("UPDATE") || !recreatable):
		return "yes"
	case a.Name == "type":
		return "no"
	case recreatable:
		return "recreate"
	}
	return "no"
}

// describeAttribute returns an attribute's description, followed by notes on its schema flags.
func describeAttribute(a config.Attribute) string {
	text := a.Description
	if a.Unique {
		text += "; must be unique"
	}
	if a.New {
		text += "; not in Qpid Dispatch 1.19"
	}
	if a.Hidden {
		text += "; hidden in logs and management replies"
	}
	if a.DeprecationName != "" {
		text += ". Older name, still accepted: `" + a.DeprecationName + "`"
	}
	return text
}

func deprecationNote(a config.Attribute) string {
	if a.Deprecated {
		return ". **Deprecated**"
	}
	return ""
}

// derivedKeys describes the keys of the JSON document that do not hold entities.
var derivedKeys = map[string]string{
	"recentFailures": "recent refusals and failures, newest first: time, count, what, reason and, if they apply, where, connectionId, host, container, user, linkName, linkDir and address",
	"memory":         "a map: memoryUsage of the router in bytes, and pools, a list of [allocator](allocator.md)",
	"notKnown":       "a list of sentences that name the routers and brokers whose entities are missing",
	"vhostGroups":    "a list: vhost, group, and the effective settings, as in [vhostUserGroupSettings](vhostUserGroupSettings.md)",
	"log":            "a list: date, module, level, text, file, line",
}

// networkKeys documents the reports that cover several routers. Their keys are at the top level, beside version, date and report.
const networkKeys = `
These reports cover several routers at once. They have the following keys in place of routers:

| report | keys |
| --- | --- |
| why | address; reasons, root cause first: code, text, router, connection, next, hint; links, the clients' links, with each receiver's selector and groupCount; queues, the address's queues or subscriptions with their router; notes and notKnown, lists of texts |
| doctor | ok; findings: status (fail, warn, unknown or ok), router, text, next |
| events | events, oldest first: router and the attributes of an [event](event.md); forgotten, the number of older events that were discarded; fromLog, the routers whose log is shown in place of events; notKnown |
| top | addresses and clients, busiest first: name, in and out (messages per second), undeliveredCount, unsettledCount, senders, receivers, zeroCreditSeconds (the highest), router (clients only) |
| trace | address; from, the starting router; distribution; routes: to, cost, hops with the router and its roundTripMicroseconds, receivers; sent, the outcome of the test message; notKnown |
| rollout | routers, including edge routers: id; state (applied, missing, unconfigured, unsupported or unknown); sharedSerial; error, the router's sharedError or why it was not reached |
`

func jsonPage() string {
	var b strings.Builder
	b.WriteString("# The JSON document of qdstat\n\n" + generatedNotice + `
` + "`qdstat --json`" + ` prints one document. These keys are stable; new ones may be added.

| key | value |
| --- | --- |
| ` + "`version`" + ` | 1; incremented when a key is removed or changes its meaning |
| ` + "`date`" + ` | the time of the query, in UTC |
| ` + "`report`" + ` | the name of the report's option |
| ` + "`routers`" + ` | a list: one map for each router, with its id and the keys below |

An entity has all attributes that the router reports, under their schema names, with null for a missing value. Secrets
are omitted. Links and addresses also have addressClass, addressText and addressPhase, the parts of their address key.
The entities of --queues, --topics and --subscriptions are those of the whole network unless -r, -d or --all-routers is given, and have router.
Router nodes also have lost, which is true if there is no route to the router. With --watch each document is one line, and
entities have the map perSecond, with the rates of their counters since the previous document. If a router cannot be
queried, qdstat prints an error line in place of the document and exits with status 1.

| report | key | value |
| --- | --- | --- |
`)
	for _, r := range report.Reports {
		for _, k := range r.Keys() {
			value := derivedKeys[k.Name]
			if t := config.TypeByName(k.EntityType); k.EntityType != "" {
				value = "a list of " + pageLink(t)
				if k.Single {
					value = "the " + pageLink(t)
				}
			}
			fmt.Fprintf(&b, "| `--%s` | `%s` | %s |\n", r.Name, k.Name, value)
		}
	}
	return b.String() + networkKeys
}

// operationTexts describes each management operation.
var operationTexts = []struct{ name, text string }{
	{"CREATE", "create an entity with the attributes in the body; returns 201 and all its attributes"},
	{"READ", "return the attributes of one entity, selected by name or identity"},
	{"UPDATE", "change only the attributes in the body, where null clears a value; returns all attributes"},
	{"DELETE", "delete an entity; returns 204"},
	{"QUERY", "return the attributes in attributeNames (default: all) of the entities of entityType (default: all types); offset and count select a page"},
	{"GET-TYPES", "list the types and their base types"},
	{"GET-ATTRIBUTES", "list the types and their attributes"},
	{"GET-OPERATIONS", "list the types and their operations"},
	{"GET-ANNOTATIONS", "list the types and their annotations, which are always empty"},
	{"GET-MGMT-NODES", "list the agent addresses of all interior routers in the network"},
	{"GET-SCHEMA", "return the schema as a map"},
	{"GET-JSON-SCHEMA", "return the schema as JSON text"},
	{"GET-LOG", "return the newest log entries, up to limit"},
	{"DRAIN", "[drain](../operate/upgrading.md#drain-a-router) the router: move its clients, transit traffic and cluster leadership elsewhere, then exit"},
	{"PURGE", "remove all or [selected](../develop/queues.md#select-messages) messages from a queue, oldest first; returns the count in purged"},
	{"MOVE", "move messages to the end of another queue; returns the count in moved"},
	{"REPLAY", "return dead letters to the queues that they came from, with a delivery count of 0; returns the counts in replayed and skipped, and the reason for the first that was skipped"},
	{"BROWSE", "return the properties and the start of the body of a queue's messages, without consuming them"},
	{"RESUME-FLOW", "resume the paused senders of a queue without waiting for it to empty"},
	{"PROMOTE", "make the replica of another site's queue live, or all replicas of a replicationBridge; returns state: done, or begun while the last messages are in flight"},
	{"GET-LINES", "return the new lines of a tap to the client that has created it, and keep the tap open"},
	{"GET-ROUTERS", "list the brokers of the network with their routers. A QUERY of queues, topics or subscriptions with the property router is answered by that router"},
	{"RESUME", "restart a replicationBridge that has stopped at a gap; its replicas are resynced from the source"},
	{"TRANSFER", "transfer the leadership of a brokerCluster to a member"},
	{"ADD", "add a running member to its brokerCluster; its current data is moved to a backup directory"},
	{"REMOVE", "remove a permanently lost member from its brokerCluster"},
	{"STOP", "stop a member of a brokerCluster until its router is restarted"},
	{"STOP-ALL", "stop all members of this member's brokerCluster, leaving the same messages in all their stores"},
	{"RECOVER", "after the permanent loss of a majority, form a new brokerCluster from this router's member and its data alone"},
	{"FORGET", "make every router forget the queues and topics of an offline broker; returns forgottenNames"},
	{"BACKUP", "start a [backup](../operate/recovery.md) of a broker's durable queues; returns backupId"},
	{"BACKUP-READ", "return the next bytes of the backup file in data, which may be empty; done is true at the end"},
	{"BACKUP-CANCEL", "cancel an unfinished backup"},
	{"PROFILE", "not implemented: status 501"},
	{"CALLME", "used by management tests"},
}

func operationsPage() string {
	var b strings.Builder
	b.WriteString("# Operations\n\n" + generatedNotice + `
A request is a message to the address ` + "`$management`" + `. Its application properties hold the operation's name and the type, name or
identity of the target entity. The reply goes to the request's reply-to address, with statusCode and statusDescription in
its application properties. ` + "`qdmanage OPERATION`" + ` sends any of them.

| operation | what it does | supported by |
| --- | --- | --- |
`)
	for _, op := range operationTexts {
		var having []string
		for _, t := range config.Types() {
			if t.Kind != config.KindBase && t.Allows(op.name) {
				having = append(having, pageLink(t))
			}
		}
		fmt.Fprintf(&b, "| %s | %s | %s |\n", op.name, op.text, strings.Join(having, ", "))
	}
	b.WriteString(`
| status | meaning |
| --- | --- |
| 200, 201, 204 | success: OK, created, deleted |
| 400 | invalid request; the description names the attribute and the reason |
| 401, 403 | not authorized; forbidden |
| 404 | no such entity, type or attribute |
| 500 | the request failed; the description gives the reason |
| 501 | unknown operation, or not supported by this type |
`)
	return b.String()
}
