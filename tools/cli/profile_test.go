package cli

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

// useProfile changes to an empty directory, and writes the default profile and its password file under it.
func useProfile(t *testing.T, text string) {
	t.Chdir(t.TempDir())
	t.Setenv("XDG_CONFIG_HOME", ".")
	os.Mkdir("qdrouter", 0o700)
	for name, text := range map[string]string{"profile": text, "password": "of-profile\n"} {
		if err := os.WriteFile(filepath.Join("qdrouter", name), []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
}

// connectionOf parses a command line whose leading NAME=VALUE words set QDROUTER_ variables.
func connectionOf(t *testing.T, line string) *Connection {
	args := strings.Fields(line)
	for len(args) > 0 && args[0][0] != '-' {
		name, value, _ := strings.Cut(args[0], "=")
		t.Setenv("QDROUTER_"+name, value)
		args = args[1:]
	}
	var c Connection
	if err := c.Flags().Parse(args); err != nil {
		t.Fatal(err)
	}
	return &c
}

func TestSourcesOfConnectionOptions(t *testing.T) {
	for line, want := range map[string]string{
		"":                                       "amqps://a:1 admin:of-profile",
		"SASL_USERNAME=env":                      "amqps://a:1 env:of-profile",
		"SASL_USERNAME=env --sasl-username=flag": "amqps://a:1 flag:of-profile",
		"SASL_PASSWORD=env":                      "amqps://a:1 admin:env",
		"SASL_PASSWORD=env --sasl-password=flag": "amqps://a:1 admin:flag",
		"SASL_USERNAME=env -b u:p@a:1":           "amqps://a:1 u:p",
		"SASL_PASSWORD_PROMPT=no":                "amqps://a:1 admin:of-profile",
		"--sasl-password-prompt=false":           "amqps://a:1 admin:of-profile",
		"-b amqp://A:1":                          "amqps://a:1 admin:of-profile",
		"--profile=":                             "amqp://0.0.0.0:5672 :",
		"-b b:1 --profile=qdrouter/profile":      "amqps://b:1 admin:of-profile",
		"SASL_USERNAME=env -b b:1":               "amqp://b:1 env: skipped",

		// Credentials do not follow to another router.
		"BUS=b:1 --profile=qdrouter/profile": "amqps://a:1 admin:of-profile skipped",
		"-b b:1":                             "amqp://b:1 : skipped",
		"-b a:2":                             "amqp://a:2 : skipped",
		"BUS=b:1":                            "amqp://b:1 : skipped",
		"PROFILE=qdrouter/profile -b b:1":    "amqp://b:1 : skipped",
		"BUS=b:1 SASL_USERNAME=env SASL_PASSWORD=env -b a:1": "amqps://a:1 admin:of-profile skipped",
	} {
		t.Run(line, func(t *testing.T) {
			useProfile(t, "\uFEFF# production\r\nbus: amqps://a:1\r\n\r\nsasl-username : admin\r\nsasl-password-file: password\r\nssl-disable-peer-name-verify: no\r\n")
			c, skipped, err := connectionOf(t, line).resolve()
			if err != nil {
				t.Fatal(err)
			}
			o, err := c.clientOptions()
			got := fmt.Sprintf("%s %s:%s", o.URL, o.User, o.Password)
			if skipped != "" {
				got += " skipped"
			}
			if err != nil || got != want {
				t.Errorf("got %q, %v; want %q", got, err, want)
			}
		})
	}
}

func TestCredentialsFollowToASecondRouterOnlyIfNamed(t *testing.T) {
	for line, want := range map[string]string{
		"":                           "amqp://b:1 :",
		"-b u:p@a:1":                 "amqp://b:1 :",
		"--profile=qdrouter/profile": "amqps://b:1 admin:of-profile",
	} {
		t.Run(line, func(t *testing.T) {
			useProfile(t, "bus: amqps://a:1\nsasl-username: admin\nsasl-password-file: password\n")
			c, _, err := connectionOf(t, line).At("b:1").resolve()
			if err != nil {
				t.Fatal(err)
			}
			o, err := c.clientOptions()
			if got := fmt.Sprintf("%s %s:%s", o.URL, o.User, o.Password); err != nil || got != want {
				t.Errorf("got %q, %v; want %q", got, err, want)
			}
		})
	}
}

func TestBadProfileOrVariable(t *testing.T) {
	for _, tt := range []struct{ profile, line, want string }{
		{"bus: a\nsecret", "", `qdrouter/profile:2: expected "OPTION: VALUE"`},
		{"sasl-password=secret", "", `profile:1: expected "OPTION: VALUE"`},
		{"sasl-password: secret", "", "profile:1: a profile cannot contain a password: use sasl-password-file"},
		{"bus: u:secret@a", "", "profile:1: the URL cannot contain a login"},
		{"bus: http://a", "", `profile:1: unknown scheme "http"`},
		{"bus: a\nbus: b", "", "profile:2: bus is set twice"},
		{"ssl-key:", "", "profile:1: ssl-key has no value"},
		{"timeout: soon", "", "profile:1: invalid float value: 'soon'"},
		{"", "PROFILE=missing", "cannot read the profile: "},
		{"", "SSL_DISABLE_PEER_NAME_VERIFY=maybe", "QDROUTER_SSL_DISABLE_PEER_NAME_VERIFY: invalid bool value"},
	} {
		t.Run(tt.want, func(t *testing.T) {
			useProfile(t, tt.profile)
			if _, _, err := connectionOf(t, tt.line).resolve(); err == nil || !strings.Contains(err.Error(), tt.want) || strings.Contains(err.Error(), "secret") {
				t.Errorf("%q %s: got %v", tt.profile, tt.line, err)
			}
		})
	}
}

func TestLoginRepeatsOptionsWithoutPasswords(t *testing.T) {
	for line, want := range map[string]string{
		"-b h -t 1": "",
		"--sasl-username=-u --sasl-password-file=f --ssl-trustfile=ca --ssl-disable-peer-name-verify": "--ssl-trustfile ca --sasl-username=-u --sasl-password-file f --ssl-disable-peer-name-verify",
		"--ssl-password=secret --sasl-password=secret":                                                "--ssl-password-prompt --sasl-password-prompt",
		"-b u:secret@h":                   "--sasl-username u --sasl-password-prompt",
		"--sasl-password-file=/dev/fd/63": "--sasl-password-prompt",
		"--profile=p":                     "--profile p",
	} {
		if got := strings.Join(connectionOf(t, line).Login(), " "); got != want {
			t.Errorf("%s: got %q, want %q", line, got, want)
		}
	}
}

func TestProfilePathsInTheHomeDirectory(t *testing.T) {
	useProfile(t, "token-file: ~/token\n")
	t.Setenv("HOME", "/home/ann")
	if c, _, err := connectionOf(t, "").resolve(); err != nil || c.tokenFile != "/home/ann/token" {
		t.Errorf("got %+v, %v; want the token file /home/ann/token", c, err)
	}
}

func TestWorldWritableProfileGetsAWarning(t *testing.T) {
	useProfile(t, "bus: a:1\n")
	for mode, want := range map[os.FileMode]bool{0o664: false, 0o666: true} {
		os.Chmod("qdrouter/profile", mode)
		var warnings strings.Builder
		c := connectionOf(t, "")
		c.Warnings = &warnings
		if _, _, err := c.resolve(); err != nil || (warnings.Len() > 0) != want {
			t.Errorf("mode %v: error %v, warnings %q", mode, err, &warnings)
		}
	}
}

func TestTrailingCommentInAProfile(t *testing.T) {
	t.Chdir(t.TempDir())
	os.WriteFile("key # 2", nil, 0o600)
	for line, want := range map[string]string{
		"bus: a:1 # ann@example.com":  "a:1",
		"timeout: 5\t#seconds":        "5",
		"sasl-username: ann  # admin": "ann",
		"sasl-username: till #1":      "till #1",
		"ssl-key: a#b # see ../c":     "a#b",
		"ssl-key: key # 2":            "key # 2",
	} {
		s := settings{}
		name, _, _ := strings.Cut(line, ":")
		if err := s.setLine(new(Connection).Flags(), line, "."); err != nil || s[name] != want {
			t.Errorf("%q: got %q, %v; want %q", line, s[name], err, want)
		}
	}
}
