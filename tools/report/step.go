package report

import "qdrouter/internal/base/safetext"

// A step is what a diagnosis suggests next: a command, advice, or both. The zero value suggests nothing.
type step struct {
	command safetext.Command
	advice  string // fixed text without names, because it is pasted with the command
}

// advising returns the step with advice.
func (s step) advising(advice string) step { return step{s.command, advice} }

// stepText returns a step as one line. Advice follows a command as a comment, so the whole line can be pasted into a shell.
func (o Options) stepText(s step) string {
	if s.command == (safetext.Command{}) {
		return s.advice
	}
	s.command = Connected(s.command, o.Bus, o.Login)
	if s.advice == "" {
		return s.command.String()
	}
	return s.command.String() + "   # " + s.advice
}

// Connected returns a suggested command with the user's connection options. Without them it could not log in, or could reach another
// network that has a router and a connection of the same name. bus is the value of -b, or "".
func Connected(c safetext.Command, bus string, login []string) safetext.Command {
	if bus != "" {
		c = c.FirstOption("-b", bus)
	}
	return c.Words(login...)
}

// A routerOption is the -r or -d option that selects a router. The zero value leaves the connected router selected.
type routerOption struct {
	router string
	isEdge bool
}

func (o routerOption) command(program string, words ...string) safetext.Command {
	c := safetext.NewCommand(program, words...)
	if o.router == "" {
		return c
	}
	return c.At(o.router, o.isEdge)
}

func (o routerOption) qdstat(words ...string) step {
	return step{command: o.command("qdstat", words...)}
}
func (o routerOption) qdmanage(words ...string) step {
	return step{command: o.command("qdmanage", words...)}
}

// connectedRouter suggests commands that need no -r or -d.
var connectedRouter routerOption

// targetOption returns the option that selects the router in a suggested command.
func (p *routerView) targetOption() routerOption {
	return routerOption{p.router, p.edge}
}

func whyStep(address string) step {
	return step{command: safetext.NewCommand("qdstat").Option("--why", address)}
}

// WhyCommand returns the shell command that runs Why for an address.
func WhyCommand(bus, address string, login ...string) string {
	return Connected(whyStep(address).command, bus, login).String()
}
