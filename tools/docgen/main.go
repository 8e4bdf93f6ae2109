// Command docgen generates the reference pages in docs/reference, the two pages of limits, and the man pages in docs/man. Its sources
// are the schema in package config, limits.md.in, the commands in tools/tool, and the output of qdrouterd --help. Run it from
// the root of the repository, as "make docs" does. A test fails if the committed files are out of date.
package main

import (
	"fmt"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
)

func main() {
	if err := writeDocs("."); err != nil {
		fmt.Fprintln(os.Stderr, "docgen:", err)
		os.Exit(1)
	}
}

// generatedDirs are the directories that contain only generated files, apart from their subdirectories.
var generatedDirs = []string{"docs/reference", "docs/man"}

// metricsPage is kept as it is. Its source is what running routers serve, so TestMetricsReference in package server generates it.
const metricsPage = "docs/reference/metrics.md"

// writeDocs replaces the generated directories below root.
func writeDocs(root string) error {
	files, err := generate(root)
	if err != nil {
		return err
	}
	for _, folder := range generatedDirs {
		stale, _ := filepath.Glob(filepath.Join(root, folder, "*.*"))
		for _, path := range stale {
			if err := os.Remove(path); err != nil {
				return err
			}
		}
		if err := os.MkdirAll(filepath.Join(root, folder), 0o755); err != nil {
			return err
		}
	}
	for name, text := range files {
		if err := os.WriteFile(filepath.Join(root, name), []byte(text), 0o644); err != nil {
			return err
		}
	}
	return nil
}

// generate returns the text of every file by its path below root.
func generate(root string) (map[string]string, error) {
	help := exec.Command("go", "run", "./cmd/qdrouterd", "--help")
	help.Dir = root
	help.Stderr = os.Stderr
	usage, err := help.Output()
	if err != nil {
		return nil, fmt.Errorf("qdrouterd --help: %w", err)
	}
	files := referencePages()
	limits, err := limitsPages(limitsSource)
	if err != nil {
		return nil, err
	}
	maps.Copy(files, limits)
	metrics, err := os.ReadFile(filepath.Join(root, metricsPage))
	if err != nil {
		return nil, err
	}
	files[metricsPage] = string(metrics)
	for name, page := range manPages(string(usage)) {
		files["docs/man/"+name] = page
	}
	return files, nil
}
