package tool

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"os/user"
	"slices"
	"strings"

	"golang.org/x/term"

	"qdrouter/internal/files/safefile"
	"qdrouter/internal/files/textfile"
	"qdrouter/management/client"
	"qdrouter/security"
	"qdrouter/tools/cli"
)

// defaultUsersFile is the file that qdusers edits without --file.
const defaultUsersFile = "/etc/qpid-dispatch/users"

var userOperations = []string{"add", "change", "drop-former", "remove", "list"}

// Qdusers returns the command that edits the defaultUsersFile of a router. It does not contact the router: the router notices
// the change.
func Qdusers(version string) *cli.Command {
	flags := cli.NewFlags()
	path := flags.StringP("file", "f", defaultUsersFile, "the users `FILE` (default "+defaultUsersFile+")")
	keepFormer := flags.Bool("keep-former", false, "with change, keep the present password valid until drop-former")
	return &cli.Command{
		Name: "qdusers <operation> [user]",
		Intro: "Operations: " + strings.Join(userOperations, ", ") + `. add and change prompt for the password. If standard input is not a
terminal, they read the password from its first line.`,
		Version:   version,
		Arguments: true,
		First:     userOperations,
		Groups:    []cli.Group{{Flags: flags}},
		Run: func(_ context.Context, args []string, s cli.Streams) error {
			want := 2
			switch {
			case len(args) == 0:
				return cli.UsageError("No operation specified")
			case !slices.Contains(userOperations, args[0]):
				return cli.UsageError(fmt.Sprintf("Unknown operation %s: choose from %s", args[0], strings.Join(userOperations, ", ")))
			case *keepFormer && args[0] != "change":
				return cli.UsageError("--keep-former needs the operation change")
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
			_, missing := os.Stat(*path)
			if err := editUser(*path, args[0], args[1], *keepFormer, s); err != nil {
				return client.Failf("UsersError", "%s: %w", args[1], err)
			}
			service, _ := user.Lookup(security.ServiceUser)
			security.OpenToService(*path, errors.Is(missing, fs.ErrNotExist), service, s.Err)
			return nil
		},
	}
}

func editUser(path, verb, user string, keepFormer bool, s cli.Streams) error {
	switch verb {
	case "remove":
		return security.RemoveUser(path, user)
	case "drop-former":
		return security.DropFormerPassword(path, user)
	}
	password, err := readNewPassword(user, s)
	switch {
	case err != nil:
		return err
	case verb == "add":
		return security.AddUser(path, user, password)
	case keepFormer:
		return security.RotatePassword(path, user, password)
	}
	return security.ChangeUser(path, user, password)
}

func listUsers(path string, out io.Writer) error {
	users, err := security.ListUsers(path)
	if err != nil {
		return err
	}
	for _, user := range users {
		remark := ""
		if user.IsPlaintext {
			remark = "  (password stored in plain text: change it)"
		} else if user.HasFormer {
			remark = "  (former password still valid: end it with drop-former)"
		}
		fmt.Fprintln(out, user.Name+remark)
	}
	if err := security.CheckUsers(path); err != nil {
		return client.Failf("UsersError", "%w", err)
	}
	return nil
}

// readNewPassword prompts twice for a password, without echo, if stdin is a terminal. Otherwise it reads one line.
func readNewPassword(user string, s cli.Streams) (string, error) {
	var password string
	if f, ok := s.In.(*os.File); ok && term.IsTerminal(int(f.Fd())) {
		var typed [2]string
		for i, prompt := range []string{"Password for " + user + ": ", "Repeat the password: "} {
			fmt.Fprint(s.Err, prompt)
			b, err := term.ReadPassword(int(f.Fd()))
			fmt.Fprintln(s.Err)
			if err != nil {
				return "", err
			}
			typed[i] = string(b)
		}
		if typed[0] != typed[1] {
			return "", errors.New("the passwords do not match")
		}
		password = typed[0]
	} else {
		for line, err := range textfile.Lines(s.In, safefile.Small) {
			if err != nil {
				return "", err
			}
			password = line
			break
		}
	}
	if password == "" {
		return "", errors.New("no password given")
	}
	return password, nil
}
