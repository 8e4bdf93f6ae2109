package cli

import (
	"context"
	"fmt"
	"io"
	"net"
	"strings"

	"github.com/spf13/pflag"

	"qdrouter/internal/files/textfile"
	"qdrouter/management/client"
)

// A Connection holds the options that select the router, the credentials and the agent to query (MG 11.1, 11.3).
type Connection struct {
	Router     string    // -r; the flag is added by TargetFlags
	EdgeRouter string    // -d
	Warnings   io.Writer // nil = none are printed

	bus              string
	timeout          Seconds
	certificate      string
	key              string
	trustFile        string
	keyPassword      string
	keyPasswordFile  string
	skipHostVerify   bool
	mechanisms       string
	user             string
	userPassword     string
	userPasswordFile string
	tokenFile        string

	keyPasswordPrompt, userPasswordPrompt bool
	requireTLS                            bool   // whatever the scheme of bus
	otherBus                              string // replaces -b; see At
	flags                                 *pflag.FlagSet
	answers                               answers // shared with the results of At and resolve
}

const defaultBus = "0.0.0.0"

// classBadValue is the class of an error in a profile or variable (MG 11.5).
const classBadValue = "ValueError"

// ConnectionHelp introduces the connection options in the help text.
const ConnectionHelp = "Each can also be set in the environment, as QDROUTER_BUS or QDROUTER_SASL_USERNAME, or in a profile."

// Flags returns the connection options.
func (c *Connection) Flags() *pflag.FlagSet {
	f := NewFlags()
	c.timeout = 5
	f.StringVarP(&c.bus, "bus", "b", defaultBus, "`URL` of the router to connect to (default 0.0.0.0)")
	f.VarP(&c.timeout, "timeout", "t", "time out when a step takes longer than `SECS` seconds (default 5)")
	f.StringVar(&c.certificate, "ssl-certificate", "", "client certificate, from the PEM file `CERT`")
	f.StringVar(&c.key, "ssl-key", "", "private key of the client certificate, from the PEM file `KEY`")
	f.StringVar(&c.trustFile, "ssl-trustfile", "", "trusted certificate authorities, from the PEM file `TRUSTED-CA-DB`")
	f.StringVar(&c.keyPassword, "ssl-password", "", "`PASSWORD` of the private key")
	f.StringVar(&c.keyPasswordFile, "ssl-password-file", "", "read the password of the private key from `SSL-PASSWORD-FILE`")
	f.StringVar(&c.mechanisms, "sasl-mechanisms", "", "allow only these `SASL-MECHANISMS`, separated by spaces or commas")
	f.StringVar(&c.user, "sasl-username", "", "authenticate as `SASL-USERNAME`")
	f.StringVar(&c.userPassword, "sasl-password", "", "authenticate with `SASL-PASSWORD`")
	f.StringVar(&c.userPasswordFile, "sasl-password-file", "", "read the SASL password from `SASL-PASSWORD-FILE`")
	f.BoolVar(&c.skipHostVerify, "ssl-disable-peer-name-verify", false,
		"do not verify that the router's certificate matches the host name in the URL. INSECURE: not for use in production")
	f.BoolVar(&c.keyPasswordPrompt, "ssl-password-prompt", false, "prompt for the password of the private key")
	f.BoolVar(&c.userPasswordPrompt, "sasl-password-prompt", false, "prompt for the SASL password")
	f.StringVar(&c.tokenFile, "token-file", "", "authenticate with the OAuth 2 token in `FILE`, and renew the token when the file changes")
	f.String("profile", "", "read connection options from `FILE`, which has lines such as 'bus: URL' (default ~/.config/qdrouter/profile)")
	MarkAdded(f, "ssl-password-prompt", "sasl-password-prompt", "token-file", "profile")
	c.flags, c.answers = f, answers{}
	markFiles(f, "profile", "ssl-certificate", "ssl-key", "ssl-trustfile", "ssl-password-file", "sasl-password-file", "token-file")
	return f
}

// Values returns the shell completion candidates of the connection options.
func (c *Connection) Values() map[string][]string {
	return map[string][]string{"sasl-mechanisms": {"ANONYMOUS", "EXTERNAL", "PLAIN"}}
}

// TargetFlags adds the options that select the router to query.
func (c *Connection) TargetFlags(f *pflag.FlagSet) {
	f.StringVarP(&c.Router, "router", "r", "", "query the router `ROUTER-ID`")
	f.StringVarP(&c.EdgeRouter, "edge-router", "d", "", "query the edge router `EDGE-ROUTER-ID`")
}

// At returns the options as they would be with another URL after -b. The environment and the
// profile therefore apply only if they would to that router.
func (c *Connection) At(bus string) *Connection {
	other := *c
	other.otherBus = bus
	return &other
}

// Dial connects to the router, and returns the connection and the address of the agent to query.
func (c *Connection) Dial(ctx context.Context) (*client.Conn, string, error) {
	resolved, skipped, err := c.resolve()
	if err == nil {
		err = resolved.checkTokenFile()
	}
	if err == nil {
		err = resolved.promptForPasswords(ctx)
	}
	if err != nil {
		return nil, "", err
	}
	opts, err := resolved.clientOptions()
	if err != nil {
		return nil, "", err
	}
	if strings.HasPrefix(opts.URL.Address, "_local/") && c.Router+c.EdgeRouter != "" {
		return nil, "", fmt.Errorf("-r and -d cannot be combined with the address %s, which is local to the connected router", opts.URL.Address)
	}
	conn, err := client.Dial(ctx, opts)
	if err != nil {
		err = fmt.Errorf("%w%s", err, skipped)
	}
	return conn, opts.URL.AgentAddress(c.Router, c.EdgeRouter), err
}

func (c *Connection) clientOptions() (client.Options, error) {
	u, err := client.ParseURL(c.bus)
	if err != nil {
		return client.Options{}, err
	}
	if u.Scheme == client.SchemeAMQP && (c.requireTLS || c.certificate != "" || c.trustFile != "") {
		// The default port is still that of the URL's original scheme.
		u.Scheme = client.SchemeAMQPS
	}
	opts := client.Options{
		URL:            u,
		Timeout:        c.timeout.Duration(),
		Certificate:    c.certificate,
		Key:            c.key,
		KeyPassword:    c.keyPassword,
		TrustFile:      c.trustFile,
		SkipHostVerify: c.skipHostVerify,
		Mechanisms:     strings.Fields(strings.ReplaceAll(c.mechanisms, ",", " ")),
		User:           firstNonEmpty(c.user, u.User),
		Password:       firstNonEmpty(c.userPassword, u.Password),
	}
	if err := c.readPassword(&opts.KeyPassword, c.keyPasswordFile); err != nil {
		return client.Options{}, err
	}
	if err := c.readPassword(&opts.Password, c.userPasswordFile); err != nil {
		return client.Options{}, err
	}
	if c.userPasswordFile != "" && opts.User != "" && opts.Password == "" {
		return client.Options{}, fmt.Errorf("%s: the password file is empty", c.userPasswordFile)
	}
	err = c.setToken(&opts, c.tokenFile)
	return opts, err
}

func firstNonEmpty(a, b string) string {
	if a != "" {
		return a
	}
	return b
}

// readPassword replaces password with the contents of file, unless file is "".
func (c *Connection) readPassword(password *string, file string) error {
	if file == "" {
		return nil
	}
	data, err := c.answers.readFile(file)
	if err != nil {
		return err
	}
	text, err := textfile.Decode(data)
	if err != nil {
		return fmt.Errorf("%s: %w", file, err)
	}
	*password = strings.TrimSpace(text)
	return nil
}

// Bus returns the URL given with -b without its credentials, or "" if -b was not given.
func (c *Connection) Bus() string {
	u, err := client.ParseURL(firstNonEmpty(c.otherBus, c.bus))
	if err != nil || (c.otherBus == "" && c.bus == defaultBus && (c.flags == nil || !c.flags.Changed("bus"))) {
		return ""
	}
	return strings.TrimPrefix(u.Scheme+"://", client.SchemeAMQP+"://") + net.JoinHostPort(u.Host, u.Port)
}

// Login returns the arguments with which a suggested command connects as this one does, except -b. It leaves out the options from the
// environment and the profile, which that command finds too. A password, or a pipe that it was read from, becomes a prompt.
// A pipe with a token becomes a placeholder.
func (c *Connection) Login() (args []string) {
	u, _ := client.ParseURL(firstNonEmpty(c.otherBus, c.bus))
	inURL := settings{"sasl-username": u.User, "sasl-password": u.Password}
	c.flags.VisitAll(func(f *pflag.Flag) {
		option, value := "--"+f.Name, inURL[f.Name]
		if f.Changed {
			value = f.Value.String()
		} else if value == "" {
			return
		}
		isPipe := strings.HasPrefix(value, "/dev/fd/") || strings.HasPrefix(value, "/proc/") || value == "/dev/stdin"
		switch password := passwordOption(f.Name); {
		case f.Name == "bus" || f.Name == "timeout":
		case strings.HasSuffix(password, "-password") && (f.Name == password || isPipe):
			args = append(args, "--"+password+"-prompt")
		case f.Name == "token-file" && isPipe:
			args = append(args, option, "TOKEN-FILE")
		case takesNoValue(f):
			args = append(args, option)
		case strings.HasPrefix(value, "-"):
			args = append(args, option+"="+value)
		default:
			args = append(args, option, value)
		}
	})
	return args
}
