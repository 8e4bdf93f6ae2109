package tool

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"slices"
	"strings"

	"golang.org/x/term"

	"qdrouter/internal/tools/cli"
	"qdrouter/management/client"
	"qdrouter/security"
)

// usersFile is the file of Qdusers when none is named.
const usersFile = "/etc/qpid-dispatch/users"

var userVerbs = []string{"add", "change", "remove", "list"}

// Qdusers returns the command that edits the usersFile of a router. It asks no router: what it has changed
// holds for who logs in next.
func Qdusers(version string) *cli.Command {
	flags := cli.NewFlags()
	path := flags.StringP("file", "f", usersFile, "the users are in `FILE` (default "+usersFile+")")
	return &cli.Command{
		Name: "qdusers <operation> [user]",
		Intro: "Operations: " + strings.Join(userVerbs, ", ") + `. The password for add and change is asked for; where standard input is no
terminal, it is the first line of that.`,
		Version:   version,
		Arguments: true,
		First:     userVerbs,
		Groups:    []cli.Group{{Flags: flags}},
		Run: func(_ context.Context, args []string, s cli.Streams) error {
			want := 2
			switch {
			case len(args) == 0:
				return cli.UsageError("No operation specified")
			case !slices.Contains(userVerbs, args[0]):
				return cli.UsageError(fmt.Sprintf("No operation %s: there are %s", args[0], strings.Join(userVerbs, ", ")))
			case args[0] == "list":
				want = 1
			}
			if len(args) < want {
				return cli.UsageError("No user specified")
			} else if len(args) > want {
				return cli.UsageError("Unexpected arguments: " + strings.Join(args[want:], " "))
			}
			if want == 1 {
				return listUsers(*path, s.Out)
			}
			if err := editUser(*path, args[0], args[1], s); err != nil {
				return client.Failf("UsersError", "%s: %w", args[1], err)
			}
			return nil
		},
	}
}

func editUser(path, verb, user string, s cli.Streams) error {
	if verb == "remove" {
		return security.RemoveUser(path, user)
	}
	password, err := askPassword(user, s)
	switch {
	case err != nil:
		return err
	case verb == "add":
		return security.AddUser(path, user, password)
	}
	return security.ChangeUser(path, user, password)
}

func listUsers(path string, out io.Writer) error {
	users, clear, err := security.ListUsers(path)
	if err != nil {
		return err
	}
	for i, user := range users {
		if clear[i] {
			user += "  (the file has the password itself: change it)"
		}
		fmt.Fprintln(out, user)
	}
	if err := security.CheckUsers(path); err != nil {
		return client.Failf("UsersError", "%w", err)
	}
	return nil
}

// askPassword reads a password twice from a terminal, which does not show it, or a line of anything else.
func askPassword(user string, s cli.Streams) (string, error) {
	var password string
	if f, ok := s.In.(*os.File); ok && term.IsTerminal(int(f.Fd())) {
		var typed [2]string
		for i, prompt := range []string{"Password for " + user + ": ", "Again: "} {
			fmt.Fprint(s.Err, prompt)
			b, err := term.ReadPassword(int(f.Fd()))
			fmt.Fprintln(s.Err)
			if err != nil {
				return "", err
			}
			typed[i] = string(b)
		}
		if typed[0] != typed[1] {
			return "", errors.New("these were two passwords")
		}
		password = typed[0]
	} else {
		line, err := bufio.NewReader(s.In).ReadString('\n')
		if err != nil && err != io.EOF {
			return "", err
		}
		password = strings.TrimRight(line, "\r\n")
	}
	if password == "" {
		return "", errors.New("no password given")
	}
	return password, nil
}
