package tool

import (
	"context"
	"fmt"
	"io"
	"strings"

	"github.com/spf13/pflag"

	"qdrouter/internal/base/spelling"
	"qdrouter/tools/cli"
	"qdrouter/tools/manage"
)

// Qdmanage returns the command that reads and changes the management entities
// of a router (MG 12).
func Qdmanage(version string) *cli.Command {
	var connection cli.Connection
	var options manage.Options

	common := cli.NewFlags()
	common.CountP("verbose", "v", "accepted for compatibility; has no effect")

	flags := cli.NewFlags()
	connection.TargetFlags(flags)
	indent := cli.Number(2)
	flags.StringVar(&options.Type, "type", "", "`TYPE` of the entity")
	flags.StringVar(&options.Name, "name", "", "`NAME` of the entity")
	flags.StringVar(&options.Identity, "identity", "", "`ID`, the identity of the entity")
	flags.Var(&indent, "indent", "indent JSON by `INDENT` columns, -1 for one line (default 2)")
	flags.BoolVar(&options.Stdin, "stdin", false, "read attributes from standard input: a JSON map or a list of maps")
	flags.BoolVar(&options.Network, "network", false, "add the key router to the attributes that a query of queues, topics or subscriptions names; the query lists the whole network either way")
	cli.MarkAdded(flags, "network")
	flags.StringVar(&options.Body, "body", "", "send `BODY`, a JSON value, with a non-standard operation")
	flags.StringVar(&options.Properties, "properties", "",
		"send `PROPERTIES`, a JSON map, as the arguments of an operation")

	var messages manage.MessageOptions
	var ttl cli.Seconds
	messageFlags := cli.NewFlags()
	messageFlags.IntVar(&messages.Count, "count", 1, "send each body `N` times, or receive N messages; 0 receives until interrupted (default 1)")
	messageFlags.BoolVar(&messages.Durable, "durable", false, "set the durable flag of the messages; a durable queue stores them either way")
	messageFlags.Var(&ttl, "ttl", "let sent messages expire after `DURATION`, such as 30s or 5m")
	messageFlags.BoolVar(&messages.JSON, "json", false, "print each received message with its properties, as one line of JSON")
	cli.MarkAdded(messageFlags, "count", "durable", "ttl", "json")

	var export manage.ExportOptions
	exportFlags := cli.NewFlags()
	exportFlags.StringVar(&export.Format, "format", "conf", "print the configuration in `FORMAT`: conf or yaml (default conf)")
	exportFlags.BoolVar(&export.Unsaved, "unsaved", false, "print only the changes that neither the file nor a store has")
	cli.MarkAdded(exportFlags, "format", "unsaved")

	applying, benching := newApplyOptions(), newBenchOptions()

	values := connection.Values()
	values["format"] = manage.ExportFormats
	values["type"] = manage.TypeNames()
	var command *cli.Command
	command = &cli.Command{
		Name: "qdmanage <operation>",
		Intro: "Standard operations: " + strings.Join(manage.Operations, ", ") + ". For clusters, queues and replication: " + strings.Join(manage.Own(), ", ") +
			". GET-OPERATIONS lists all operations. To try an address: send ADDRESS BODY..., receive ADDRESS. To measure rate and latency: bench. " +
			"To print the running configuration as a file: export. To publish a fleet's shared file: apply FILE. For the options and an example of one operation: help OPERATION.",
		Version:     version,
		Arguments:   true,
		First:       append(manage.Names(), "help"),
		Subcommands: manage.Subcommands(),
		Values:      values,
		Groups: []cli.Group{
			{Flags: common},
			{Flags: flags},
			{Title: "Options of send and receive", Flags: messageFlags,
				Intro: "send also takes --body TEXT, --stdin for one message per line, and --properties for the application properties. " +
					"receive removes the messages that it prints; browse shows those of a queue without removing them."},
			{Title: "Options of bench", Flags: benching.flags,
				Intro: "bench sends and receives at a fresh address, and prints the rate, the latency and any loss. It also takes --count, --durable and --json."},
			{Title: "Options of export", Flags: exportFlags,
				Intro: "export prints a router's running entities as a configuration file, without passwords."},
			{Title: "Options of apply", Flags: applying.flags,
				Intro: "apply publishes a shared file with a roster. Without a terminal it changes nothing, unless --yes is given."},
			{Title: "Connection Options", Intro: cli.ConnectionHelp, Flags: connection.Flags()},
		},
		Run: func(ctx context.Context, args []string, s cli.Streams) error {
			connection.Warnings = s.Err
			if len(args) == 0 {
				return cli.UsageError("No operation specified")
			}
			if strings.EqualFold(args[0], "help") {
				return printHelp(command, args[1:], s)
			}
			operation, _ := manage.Lookup(args[0])
			checked := []*pflag.FlagSet{exportFlags, messageFlags, applying.flags, benching.flags}
			if !operation.IsTask() { // manage.Parse checks these options of a task, and may only warn
				checked = append(checked, flags)
			}
			if err := checkOptions(operation, checked); err != nil {
				return err
			}
			switch operation.Name {
			case "apply":
				return applying.run(ctx, args[1:], &connection, s)
			case "bench":
				return benching.run(ctx, args[1:], messages, checked, &connection, s)
			case "export":
				return runExport(ctx, args[1:], export, &connection, s)
			case "send", "receive":
				messages.Stdin, messages.Properties, messages.Bus, messages.Login = options.Stdin, options.Properties, connection.Bus(), connection.Login()
				if flags.Changed("body") {
					messages.Body = &options.Body
				}
				if messageFlags.Changed("ttl") {
					messages.TTL = &ttl
				}
				return runMessageOperation(ctx, args, messages, &connection, s)
			}
			options.Indent = int(indent)
			options.Named, options.Identified = flags.Changed("name"), flags.Changed("identity")
			options.Directed = flags.Changed("router") || flags.Changed("edge-router")
			task, err := manage.Parse(args, options)
			if err != nil {
				return err
			}
			conn, address, err := connection.Dial(ctx)
			if err != nil {
				return err
			}
			defer conn.Close()
			agent, err := conn.Open(ctx, address)
			if err != nil {
				return err
			}
			return task.Run(ctx, agent, s.In, s.Out, s.Err)
		},
	}
	return command
}

// checkOptions returns a usage error for the first given option that an operation does not use.
func checkOptions(operation *manage.Operation, sets []*pflag.FlagSet) (err error) {
	for _, set := range sets {
		set.VisitAll(func(flag *pflag.Flag) {
			if err == nil && flag.Changed {
				err = operation.CheckOption(flag.Name, flag.Value.String())
			}
		})
	}
	return err
}

// printHelp runs qdmanage help, whose optional argument is an operation.
func printHelp(command *cli.Command, args []string, s cli.Streams) error {
	name := strings.Join(args, " ")
	if _, declared := manage.Lookup(name); !declared && name != "" && !strings.EqualFold(name, "help") {
		text := fmt.Sprintf("there is no help for the operation '%s'", name)
		if meant := spelling.Closest(name, manage.Names()); meant != "" {
			text += fmt.Sprintf(" (did you mean '%s'?)", meant)
		}
		return cli.UsageError(text)
	}
	_, err := io.WriteString(s.Out, command.Help(name))
	return err
}
