package cli

import (
	"fmt"
	"path/filepath"

	"qdrouter/internal/base/safetext"
	"qdrouter/internal/bearer"
	"qdrouter/management/client"
)

// checkTokenFile refuses a wrong use of --token-file. The error does not quote the value, which may be a token.
func (c *Connection) checkTokenFile() error {
	u, _ := client.ParseURL(c.bus) // clientOptions reports an error
	switch {
	case c.tokenFile == "":
	case bearer.IsJWT(filepath.Base(c.tokenFile)) || safetext.RedactTokens(c.tokenFile) != c.tokenFile:
		return client.Failf(classBadValue, "--token-file takes the name of a file, not the token: write the token to a file, or use --token-file <(COMMAND)")
	case c.userPassword != "" || c.userPasswordFile != "" || c.userPasswordPrompt || u.Password != "":
		return client.Failf(classBadValue, "--token-file cannot be combined with a SASL password: use only one of them")
	}
	return nil
}

// setToken passes a token file to the client, which follows its changes. A pipe can be read only once, so its token is passed instead.
func (c *Connection) setToken(opts *client.Options, file string) error {
	if !isOneShot(file) {
		opts.TokenFile = file
		return nil
	}
	data, err := c.answers.readFile(file)
	if err != nil {
		return fmt.Errorf("cannot read the token file: %w", err)
	}
	if opts.Token, err = bearer.Parse(data); err != nil {
		return fmt.Errorf("token file %s: %w", file, err)
	}
	return nil
}
