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

// types are those of files that not every machine knows.
var types = map[string]string{
	".html": "text/html; charset=utf-8", ".js": "text/javascript; charset=utf-8", ".css": "text/css; charset=utf-8",
	".json": "application/json", ".map": "application/json", ".txt": "text/plain; charset=utf-8", ".svg": "image/svg+xml",
	".ico": "image/x-icon", ".woff": "font/woff", ".woff2": "font/woff2", ".ttf": "font/ttf",
}

// files serves what is below a folder, and nothing else: no list, no way out of it (CFG H6).
type files struct {
	root  string   // "" for none
	pages []string // what there is besides, for who looks for something that is not there
}

func (s files) ServeHTTP(w http.ResponseWriter, r *http.Request) {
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
	h.Set("Content-Type", cmp.Or(types[ext], mime.TypeByExtension(ext), "application/octet-stream"))
	h.Set("X-Content-Type-Options", "nosniff")
	h.Set("Cache-Control", "no-store")
	h.Set("ETag", fmt.Sprintf(`"%x-%x"`, info.ModTime().UnixNano(), info.Size()))
	http.ServeContent(w, r, "", info.ModTime(), f)
}

// open opens a file, or returns nil. The root may come and go while the router runs.
func (s files) open(name string) (*os.File, os.FileInfo) {
	if s.root == "" {
		return nil, nil
	}
	root, err := os.OpenRoot(s.root + "/") // with the slash, a pipe fails instead of blocking
	if err != nil {
		return nil, nil
	}
	defer root.Close()
	f, err := root.OpenFile(name, os.O_RDONLY|syscall.O_NONBLOCK, 0) // which a pipe would make wait
	if err != nil {
		return nil, nil
	}
	if info, err := f.Stat(); err == nil && info.Mode().IsRegular() {
		return f, info
	}
	f.Close()
	return nil, nil
}
