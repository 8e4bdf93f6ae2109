package main

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"os"
	"slices"
	"strings"

	"qdrouter/config"
	"qdrouter/config/roster"
	"qdrouter/tools/join"
)

// fleetOption returns an option of --join or --new-key, or one of those two.
func (c *command) fleetOption(name string) option {
	return option{long: name, arg: true, added: true, set: func(arg string) { c.fleetArgs[name] = arg }}
}

// runFleetCommand implements --join and --new-key. It prints only the site's line or the fingerprint to stdout.
func (c *command) runFleetCommand() int {
	result, err := c.fleetResult()
	if err != nil {
		fmt.Fprintf(os.Stderr, "%s: %v\n", c.argv0, err)
		return 1
	}
	if _, joins := c.fleetArgs["join"]; joins && hasContent(os.Stdout) {
		result = "\n" + result // the file's last line may lack its line end
	}
	fmt.Println(result)
	return 0
}

// hasContent reports whether f is a regular file that is not empty.
func hasContent(f *os.File) bool {
	info, err := f.Stat()
	return err == nil && info.Mode().IsRegular() && info.Size() > 0
}

func (c *command) fleetResult() (string, error) {
	args := c.fleetArgs
	keyFile, makesKey := args["new-key"]
	_, joins := args["join"]
	port := c.devArgs["port"]
	delete(c.devArgs, "port")
	switch {
	case c.check || c.daemon || c.dev || c.askReload || len(c.devArgs) > 0:
		return "", errors.New("--join and --new-key only write files: start or check the router with another command")
	case makesKey && (len(args) > 1 || c.configGiven || port != "" || keyFile == ""):
		return "", errors.New("--new-key takes the path of a new file, and no other option")
	case makesKey:
		return join.NewKey(keyFile, os.Stderr)
	case !joins:
		return "", fmt.Errorf("--%s is an option of --join", slices.Sorted(maps.Keys(args))[0])
	case args["hub-key"] == "":
		return "", errors.New("--join needs --hub-key, the fingerprint in the hubs section of the shared file")
	}
	o := join.Options{Path: c.configPath(), Hubs: args["join"], HubKey: args["hub-key"], ID: args["id"], Group: cmp.Or(args["group"], "sites"), Port: port}
	if c.expandEnv {
		o.Config.LookupEnv = os.LookupEnv
	}
	if err := errors.Join(checkEach("--join", o.Hubs, config.CheckHubAddress), checkEach("--hub-key", o.HubKey, roster.CheckKey),
		checkEach("--group", o.Group, roster.CheckName)); err != nil {
		return "", err
	}
	line, err := join.Site(o, os.Stderr)
	if err == nil {
		fmt.Fprintf(os.Stderr, "%s now makes this router a site. Start or restart it, and add this line to the shared file:\n", o.Path)
	}
	return line, err
}

// checkEach checks the items of an option's comma-separated list.
func checkEach(option, list string, check func(string) error) error {
	for item := range strings.SplitSeq(list, ",") {
		if err := check(strings.TrimSpace(item)); err != nil {
			return fmt.Errorf("%s: %w", option, err)
		}
	}
	return nil
}
