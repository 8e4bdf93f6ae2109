package main

import (
	"errors"
	"fmt"
	"maps"
	"net"
	"net/netip"
	"os"
	"slices"
	"strconv"

	"qdrouter/config/devconfig"
	"qdrouter/server"
)

// envDevHost names the address on which --dev listens. The image sets it, because a published port does not reach a container's loopback.
const envDevHost = "QDROUTER_DEV_HOST"

// devOption returns an option that only --dev takes.
func (c *command) devOption(name string) option {
	return option{long: name, arg: true, added: true, set: func(arg string) { c.devArgs[name] = arg }}
}

// parseDevOptions checks the options of --dev, and sets c.devOptions.
func (c *command) parseDevOptions() error {
	given := slices.Sorted(maps.Keys(c.devArgs))
	switch {
	case !c.dev && len(given) > 0:
		return fmt.Errorf("--%s needs --dev; otherwise, use the configuration file", given[0])
	case !c.dev:
		return nil
	case c.daemon:
		return errors.New("--dev runs in the foreground: remove --daemon")
	case c.configGiven && !isMissingDefault(c.config): // the image's entry point always names the default file
		return fmt.Errorf("--dev reads no configuration file, but --config names %s: use only one of them", c.config)
	}
	o := devconfig.Options{Host: os.Getenv(envDevHost), Port: 5672, Console: true, DataDir: c.devArgs["data-dir"]}
	if _, err := netip.ParseAddr(o.Host); o.Host != "" && err != nil {
		return fmt.Errorf("%s must be an IP address, not %q", envDevHost, o.Host)
	}
	if o.DataDir == "" && slices.Contains(given, "data-dir") {
		return errors.New("--data-dir is empty: name a directory, or omit the option")
	}
	if !slices.Contains(given, "port") {
		o.ConsolePort = 5673
	}
	if err := errors.Join(c.parsePort("port", &o.Port), c.parsePort("console-port", &o.ConsolePort)); err != nil {
		return err
	}
	c.devOptions = o
	return nil
}

// parsePort sets port to the value of an option, if that was given.
func (c *command) parsePort(option string, port *int) error {
	arg, given := c.devArgs[option]
	if !given {
		return nil
	}
	n, err := strconv.ParseUint(arg, 10, 16)
	if err != nil {
		return fmt.Errorf("--%s must be a number from 0 to 65535, not %q", option, arg)
	}
	*port = int(n)
	return nil
}

// devBanner returns what a development router prints once it accepts connections. Scripts read the first line.
func devBanner(srv *server.Server, o devconfig.Options) string {
	console, storage := fmt.Sprintf("cannot listen on port %d: choose another with --console-port", o.ConsolePort), "in memory; --data-dir keeps messages"
	if addr := srv.Addr(devconfig.Console); addr != nil {
		console = localURL("http", addr)
	}
	if o.DataDir != "" {
		storage = o.DataDir
	}
	clients := srv.Addr(devconfig.Clients)
	return fmt.Sprintf(`AMQP:    %s
Console: %s
Storage: %s
An address that starts with "%s." becomes a topic on first use, and any other a queue.
For development only: every client that reaches %s has all rights.
`, localURL("amqp", clients), console, storage, devconfig.TopicPrefix, clients)
}

// localURL returns the URL at which a client on this machine reaches a listener.
func localURL(scheme string, addr net.Addr) string {
	if tcp, ok := addr.(*net.TCPAddr); ok && tcp.IP.IsUnspecified() {
		return fmt.Sprintf("%s://localhost:%d", scheme, tcp.Port)
	}
	return fmt.Sprintf("%s://%s", scheme, addr)
}
