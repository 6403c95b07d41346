package findings

import (
	"fmt"
	"strings"

	"github.com/shepherd-project/shepherd/api/base/input"
	"github.com/shepherd-project/shepherd/api/base/words"
)

// rawErrors begin the errors of Go's network packages.
var rawErrors = []string{`Get "http`, `Head "http`, `Post "http`, `Put "http`, "dial tcp", "dial udp", "dial unix", "read tcp", "read udp", "write tcp",
	"listen tcp", "listen udp",
	"context deadline exceeded", "context canceled", "rpc error", "net/http:", "http2:", "i/o timeout"}

// maxText limits what a finding keeps of a message, in bytes.
const maxText = 2048

// firstClause splits the text of another program. By Go's convention, an error's first clause says what has
// failed, and the others say how. A clause also ends at a line break, and before a parenthesis with an error.
func firstClause(text string) (clause, rest string) {
	line, _, _ := strings.Cut(text, "\n")
	clause, _, _ = strings.Cut(line, ": ")
	if before, aside, found := strings.CutLast(clause, " ("); found && !strings.Contains(aside, ")") {
		clause = before
	}
	return clause, strings.TrimSpace(strings.TrimPrefix(text[len(clause):], ":"))
}

// headline is the last resort for a text that was taken for a sentence, or whose first clause is a raw error
// already. It cuts a message off before that clause. detail is the rest, or "".
func headline(message string) (head, detail string) {
	message = input.Clip(message, maxText)
	at := len(message)
	for _, raw := range rawErrors {
		if i := strings.Index(message[:at], raw); i >= 0 {
			at = i
		}
	}
	if at == len(message) {
		return message, ""
	}
	end := max(strings.LastIndex(message[:at], ": "), strings.LastIndex(message[:at], "; "))
	if end < 0 {
		return "a request got no response", message
	}
	return message[:end], message[end+2:]
}

// some lists the first few names.
func some(names []string) string {
	const most = 5
	return words.Some(names, most)
}

// few joins the first few clauses.
func few(clauses []string) string {
	const most = 3
	if len(clauses) > most {
		return fmt.Sprintf("%s; and %d more", strings.Join(clauses[:most], "; "), len(clauses)-most)
	}
	return strings.Join(clauses, "; ")
}

// join returns "text: reason", or the one that is not empty.
func join(text, reason string) string {
	if text == "" || reason == "" {
		return text + reason
	}
	return text + ": " + reason
}
