//go:build console

package console

import (
	"embed"
	"io/fs"
)

//go:embed dist
var built embed.FS

// page returns the files that npm built from ui.
func page() fs.FS {
	dist, err := fs.Sub(built, "dist")
	if err != nil {
		panic(err) // go:embed guarantees that the directory exists
	}
	return dist
}
