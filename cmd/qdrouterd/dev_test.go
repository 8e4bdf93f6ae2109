package main

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"qdrouter/config/devconfig"
)

func TestBadDevOptions(t *testing.T) {
	for args, want := range map[string]string{
		"--check --port 0":                    "--port needs --dev",
		"--check --data-dir x":                "--data-dir needs --dev",
		"--dev --port 65536":                  `--port must be a number from 0 to 65535, not "65536"`,
		"--dev --port=":                       "--port must be a number",
		"--dev --port 0 --console-port x":     "--console-port must be a number",
		"--dev --port 0 --data-dir=":          "--data-dir is empty",
		"--dev --port 0 --data-dir /dev/null": "not a directory",
		"--dev --port 0 -c missing.conf":      "--config names missing.conf",
		"--dev --port 0 -d":                   "remove --daemon",
	} {
		if _, stderr, code := runToExit(t, strings.Fields(args)...); code != 1 || !strings.Contains(stderr, want) {
			t.Errorf("%s: status %d and %q, want 1 and %q", args, code, stderr, want)
		}
	}
}

// The image's entry point takes --dev, unless a configuration is mounted.
func TestDevInTheImage(t *testing.T) {
	image, err := os.ReadFile("../../packaging/Containerfile")
	if err != nil || !strings.Contains(string(image), envDevHost+"=0.0.0.0") {
		t.Fatalf("the image does not set %s: %v", envDevHost, err)
	}
	t.Setenv(envDevHost, "0.0.0.0")
	defer func(was string) { sysconfdir = was }(sysconfdir)
	sysconfdir = t.TempDir()
	c := command{dev: true, config: defaultConfig(), configGiven: true}
	want := devconfig.Options{Host: "0.0.0.0", Port: 5672, Console: true, ConsolePort: 5673}
	if err := c.parseDevOptions(); err != nil || c.devOptions != want {
		t.Errorf("got %+v, %v; want %+v", c.devOptions, err, want)
	}
	os.Mkdir(filepath.Dir(c.config), 0o700)
	os.WriteFile(c.config, nil, 0o600)
	if c.parseDevOptions() == nil {
		t.Error("--dev ignores a mounted configuration")
	}
}
