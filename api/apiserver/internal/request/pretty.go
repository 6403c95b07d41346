package request

import (
	"net/http"
	"net/url"
	"strconv"
	"strings"
)

// IsPretty reports whether a query asks for indented JSON. Parse completes the query with WantsPretty.
func IsPretty(query url.Values) bool {
	text := query.Get("pretty")
	if text == "" { // ParseBool would allocate an error
		return false
	}
	pretty, _ := strconv.ParseBool(text) // any other value is false, as in Kubernetes
	return pretty
}

// WantsPretty reports whether a request gets indented JSON. Unless it says otherwise, curl, Wget and
// browsers do: start scripts read the response with grep. A page's script does not, because nobody
// reads its responses, and a compact list is cached.
func WantsPretty(header http.Header, query url.Values) bool {
	if strings.Contains(header.Get("Accept"), "pretty=1") {
		return true
	}
	if query.Get("pretty") != "" {
		return IsPretty(query)
	}
	agent := header.Get("User-Agent")
	if strings.HasPrefix(agent, "Mozilla/5.0") {
		return header.Get("Sec-Fetch-Dest") != "empty"
	}
	return strings.HasPrefix(agent, "curl") || strings.HasPrefix(agent, "Wget")
}
