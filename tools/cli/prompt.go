package cli

import (
	"context"
	"fmt"
	"os"

	"golang.org/x/term"
)

// promptForPasswords asks for the passwords whose -prompt option is set.
func (c *Connection) promptForPasswords(ctx context.Context) (err error) {
	ask := func(prompt string) (string, error) {
		password, err := c.answers.once(prompt, func() ([]byte, error) { return askPassword(ctx, prompt) })
		return string(password), err
	}
	if c.keyPasswordPrompt {
		c.keyPassword, err = ask("Password of the private key: ")
	}
	if c.userPasswordPrompt && err == nil {
		c.userPassword, err = ask("Password: ")
	}
	return err
}

// askPassword reads a password from the terminal. It does not use standard input, which may carry messages or attributes. After an
// interrupt, its goroutine runs until the process exits.
func askPassword(ctx context.Context, prompt string) ([]byte, error) {
	tty, err := os.OpenFile("/dev/tty", os.O_RDWR, 0)
	if err != nil {
		return nil, fmt.Errorf("cannot prompt for a password without a terminal; use a password file: %v", err)
	}
	defer tty.Close()
	fd := int(tty.Fd())
	before, err := term.GetState(fd)
	if err != nil {
		return nil, err
	}
	fmt.Fprint(tty, prompt)
	defer fmt.Fprintln(tty)
	var password []byte
	done := make(chan error, 1)
	go func() {
		var err error
		password, err = term.ReadPassword(fd)
		done <- err
	}()
	select {
	case err := <-done:
		return password, err
	case <-ctx.Done():
		_ = term.Restore(fd, before) // turns the echo back on
		return nil, ctx.Err()
	}
}
