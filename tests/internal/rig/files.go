package rig

import (
	"os"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"testing"

	"qdrouter/tests/freeport"
)

// ReadFile returns the text of a file, whose name is relative to the repository's root.
func ReadFile(t testing.TB, name string) string {
	t.Helper()
	text, err := os.ReadFile(filepath.Join(Root(), name))
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}

// FencedBlocks returns the contents of a Markdown page's code blocks in one language.
func FencedBlocks(text, language string) []string {
	var blocks []string
	for _, m := range regexp.MustCompile("(?ms)^```"+language+"\n(.*?)^```$").FindAllStringSubmatch(text, -1) {
		blocks = append(blocks, m[1])
	}
	return blocks
}

// CopyExample copies an example's configuration files to a temporary directory, and returns the directory. It replaces port
// numbers as ports says. Of the remaining ports, the client ports 6000 to 6009 become 0 and the others become free ports;
// these replacements are added to ports.
func CopyExample(t testing.TB, name string, ports map[string]string) string {
	t.Helper()
	example := filepath.Join(Root(), "examples", name)
	if ports == nil {
		ports = map[string]string{}
	}
	files, err := filepath.Glob(filepath.Join(example, "router-*", "qdrouterd.conf"))
	if err != nil || len(files) == 0 {
		t.Fatalf("no configuration files in %s: %v", example, err)
	}
	for _, pattern := range []string{"*.json", "network.conf"} {
		more, err := filepath.Glob(filepath.Join(example, pattern))
		if err != nil {
			t.Fatal(err)
		}
		files = append(files, more...)
	}
	dir := t.TempDir()
	port := regexp.MustCompile(`([pP]ort"?: ?|=127\.0\.0\.\d:)(\d+)`)
	for _, path := range files {
		data, err := os.ReadFile(path)
		if err != nil {
			t.Fatal(err)
		}
		text := port.ReplaceAllStringFunc(string(data), func(s string) string {
			m := port.FindStringSubmatch(s)
			if ports[m[2]] == "" {
				ports[m[2]] = "0"
				if !strings.HasPrefix(m[2], "600") {
					ports[m[2]] = strconv.Itoa(freeport.Get(t))
				}
			}
			return m[1] + ports[m[2]]
		})
		relative, err := filepath.Rel(example, path)
		if err != nil {
			t.Fatal(err)
		}
		to := filepath.Join(dir, relative)
		if err := os.MkdirAll(filepath.Dir(to), 0o755); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(to, []byte(text), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	return dir
}
