package console

import (
	"bytes"
	"compress/gzip"
	"crypto/sha256"
	"embed"
	"fmt"
	"net/http"
	"strings"
	"sync"
	"time"
)

// embedded is what "make console" builds from the directory web.
//
//go:embed static
var embedded embed.FS

// A bundleFile is a file of the bundle, ready to be sent.
type bundleFile struct {
	content    []byte
	compressed []byte // with gzip
	etag       string // weak, so it is valid for both
}

// bundle returns the embedded files by name. The first request pays for the compression, not the
// start of the node.
var bundle = sync.OnceValue(func() map[string]bundleFile {
	// Neither embedded files nor writes to a buffer fail.
	entries, _ := embedded.ReadDir("static")
	files := map[string]bundleFile{}
	for _, e := range entries {
		content, _ := embedded.ReadFile("static/" + e.Name())
		var compressed bytes.Buffer
		w := gzip.NewWriter(&compressed)
		_, _ = w.Write(content)
		_ = w.Close()
		files[e.Name()] = bundleFile{content, compressed.Bytes(), fmt.Sprintf(`W/"%x"`, sha256.Sum256(content))}
	}
	return files
})

func serveBundle(w http.ResponseWriter, r *http.Request) {
	name := strings.TrimPrefix(r.URL.Path, Path)
	if name == "" {
		name = "index.html"
	}
	f, ok := bundle()[name]
	if !ok {
		http.NotFound(w, r)
		return
	}
	content := f.content
	for coding := range strings.SplitSeq(r.Header.Get("Accept-Encoding"), ",") {
		if strings.TrimSpace(coding) == "gzip" { // as browsers write it
			w.Header().Set("Content-Encoding", "gzip")
			content = f.compressed
		}
	}
	if strings.HasSuffix(name, ".txt") {
		w.Header().Set("Content-Type", "text/plain; charset=utf-8") // not every system knows it
	}
	w.Header().Add("Vary", "Accept-Encoding")
	w.Header().Set("ETag", f.etag)
	http.ServeContent(w, r, name, time.Time{}, bytes.NewReader(content))
}
