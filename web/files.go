package web

import (
	"cmp"
	"fmt"
	"mime"
	"net/http"
	"os"
	"path"
	"strings"
	"syscall"
)

// contentTypes covers extensions that the system's MIME table may lack.
var contentTypes = map[string]string{
	".html": "text/html; charset=utf-8", ".js": "text/javascript; charset=utf-8", ".css": "text/css; charset=utf-8",
	".json": "application/json", ".map": "application/json", ".txt": "text/plain; charset=utf-8", ".svg": "image/svg+xml",
	".ico": "image/x-icon", ".woff": "font/woff", ".woff2": "font/woff2", ".ttf": "font/ttf",
}

// A fileServer serves the files below a directory, without directory listings or paths that escape it (CFG H6).
type fileServer struct {
	root  string   // "" for none
	pages []string // the site's other pages, listed in 404 responses
}

func (s fileServer) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	name := cmp.Or(strings.TrimPrefix(r.URL.Path, "/"), "index.html")
	f, info := s.open(name)
	if f == nil {
		text := "404: " + r.URL.Path + " not found"
		if len(s.pages) > 0 {
			text += "; available pages: " + strings.Join(s.pages, ", ")
		}
		http.Error(w, text, http.StatusNotFound)
		return
	}
	defer f.Close()
	h := w.Header()
	ext := path.Ext(name)
	h.Set("Content-Type", cmp.Or(contentTypes[ext], mime.TypeByExtension(ext), "application/octet-stream"))
	h.Set("X-Content-Type-Options", "nosniff")
	h.Set("Cache-Control", "no-store")
	h.Set("ETag", fmt.Sprintf(`"%x-%x"`, info.ModTime().UnixNano(), info.Size()))
	http.ServeContent(w, r, "", info.ModTime(), f)
}

// open opens a regular file, or returns nil. The root may be created or removed while the router runs.
func (s fileServer) open(name string) (*os.File, os.FileInfo) {
	if s.root == "" {
		return nil, nil
	}
	root, err := os.OpenRoot(s.root + "/") // with the slash, a pipe fails instead of blocking
	if err != nil {
		return nil, nil
	}
	defer root.Close()
	f, err := root.OpenFile(name, os.O_RDONLY|syscall.O_NONBLOCK, 0) // opening a pipe would otherwise block
	if err != nil {
		return nil, nil
	}
	if info, err := f.Stat(); err == nil && info.Mode().IsRegular() {
		return f, info
	}
	f.Close()
	return nil, nil
}
