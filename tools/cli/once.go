package cli

import (
	"errors"

	"qdrouter/internal/files/safefile"
)

// answers holds what pipes and prompts have given, by path or by prompt. They give it only once,
// but a command may connect to two routers. A nil map keeps nothing.
type answers map[string][]byte

// once returns the earlier answer of a source, or else calls ask.
func (a answers) once(source string, ask func() ([]byte, error)) ([]byte, error) {
	if data, ok := a[source]; ok {
		return data, nil
	}
	data, err := ask()
	if err == nil && a != nil {
		a[source] = data
	}
	return data, err
}

// readFile returns the contents of a file that an option names.
func (a answers) readFile(path string) ([]byte, error) {
	read := func() ([]byte, error) { return safefile.ReadArgument(path, safefile.Small) }
	if isOneShot(path) {
		return a.once(path, read)
	}
	return read()
}

// isOneShot reports whether path names something other than a regular file, such as a pipe or a terminal.
func isOneShot(path string) bool { return errors.Is(safefile.Check(path), safefile.ErrNotRegular) }
