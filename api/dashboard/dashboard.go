// Package dashboard serves the files of the web dashboard, for servers and for `sheepctl ui`.
// They hold no cluster data, so they need no credential and no leader: the page is an ordinary
// API client. Its source is in web; dist is built from that and committed.
package dashboard

import (
	"embed"
	"net/http"
	"path"
	"strings"
)

// Path is where the page is served.
const Path = "/ui/"

// policy allows only the page's own files and origin. With Trusted Types and no policy for
// them, the browser refuses to parse any string as markup.
const policy = "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self' data:; connect-src 'self'; " +
	"base-uri 'none'; form-action 'none'; frame-ancestors 'none'; require-trusted-types-for 'script'; trusted-types 'none'"

//go:embed dist
var files embed.FS

// contentTypes replaces package mime, which reads the registry on Windows.
var contentTypes = map[string]string{".html": "text/html", ".js": "text/javascript", ".css": "text/css", ".svg": "image/svg+xml"}

// Handler serves Path, and passes all other requests to next.
func Handler(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		switch name, ours := strings.CutPrefix(r.URL.Path, Path); {
		case r.URL.Path+"/" == Path:
			http.Redirect(w, r, Path, http.StatusFound)
		case !ours:
			next.ServeHTTP(w, r)
		case r.Method != http.MethodGet && r.Method != http.MethodHead:
			w.Header().Set("Allow", "GET, HEAD")
			http.Error(w, "the dashboard's files are read-only", http.StatusMethodNotAllowed)
		case name == "":
			serveFile(w, r, "index.html")
		default:
			serveFile(w, r, name)
		}
	})
}

func serveFile(w http.ResponseWriter, r *http.Request, name string) {
	data, err := files.ReadFile("dist/" + name)
	if err != nil {
		http.NotFound(w, r)
		return
	}
	h := w.Header()
	h.Set("Content-Type", contentTypes[path.Ext(name)]+"; charset=utf-8")
	h.Set("Content-Security-Policy", policy)
	h.Set("Cross-Origin-Opener-Policy", "same-origin")
	h.Set("X-Content-Type-Options", "nosniff")
	h.Set("Cache-Control", "no-cache")
	_, _ = w.Write(data) // fails only if the client has gone
}
