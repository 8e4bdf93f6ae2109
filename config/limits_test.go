package config

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"qdrouter/internal/files/safefile"
)

func TestLargeYAMLFileWithoutAliasesIsRead(t *testing.T) {
	const sections = maxYAMLNodes/3 + 1 // each has three nodes
	read, err := readYAML(strings.Repeat("- address: {prefix: p}\n", sections))
	if err != nil || len(read) != sections {
		t.Fatalf("%d sections, error %+v; want %d", len(read), err, sections)
	}
}

func TestNamedFilesMustBeRegularAndBounded(t *testing.T) {
	for want, create := range map[string]func(path string) error{
		"a pipe, not a regular file": func(path string) error { return syscall.Mkfifo(path, 0o600) },
		"larger than the limit": func(path string) error {
			if err := os.WriteFile(path, nil, 0o600); err != nil {
				return err
			}
			return os.Truncate(path, safefile.Large+1) // sparse
		},
	} {
		dir := t.TempDir()
		path, conf := filepath.Join(dir, "file.json"), filepath.Join(dir, "router.conf")
		if err := create(path); err != nil {
			t.Fatal(err)
		}
		if _, _, err := resolvePassword(sslProfilePassword, "file:"+path); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("password file: %v, want %q", err, want)
		}
		if err := os.WriteFile(conf, fmt.Appendf(nil, "policy {\n policyDir: %s\n}\n", dir), 0o600); err != nil {
			t.Fatal(err)
		}
		if _, err := Load(conf); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("policyDir: %v, want %q", err, want)
		}
	}
}

// BenchmarkLinearConfiguration parses files of the usual size and of ten times that.
func BenchmarkLinearConfiguration(b *testing.B) {
	for _, f := range []struct {
		name    string
		format  Format
		section string
	}{
		{"conf", FormatConf, "address {\n prefix: p%d\n distribution: multicast\n}\n"},
		{"yaml", FormatYAML, "- address:\n    prefix: p%d\n    distribution: multicast\n"},
	} {
		for _, n := range []int{5000, 50_000} {
			b.Run(fmt.Sprintf("%s/sections=%d", f.name, n), func(b *testing.B) {
				var file []byte
				for i := range n {
					file = fmt.Appendf(file, f.section, i)
				}
				b.ReportAllocs()
				for b.Loop() {
					if _, err := Parse("file", f.format, file); err != nil {
						b.Fatal(err)
					}
				}
			})
		}
	}
}
