package workloads

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"time"

	"k8s.io/apimachinery/pkg/util/validation"

	"github.com/shepherd-project/shepherd/api/findings"
)

// Getter sends a GET for JSON to the API. The URI begins with a slash.
type Getter func(ctx context.Context, uri string) (*http.Response, error)

// Examine judges the workloads of a namespace, or of all if it is "". It reads one server's own
// state, so it works without a leader. An error from the API wraps a *StatusError.
func Examine(ctx context.Context, get Getter, namespace string) (*Report, error) {
	if namespace != "" && len(validation.IsDNS1123Label(namespace)) > 0 {
		return nil, &StatusError{http.StatusBadRequest, fmt.Sprintf("%q is not a valid namespace name", namespace)}
	}
	s := &findings.State{}
	l := &lister{get: get, namespace: namespace, now: &s.Now}
	for _, in := range findings.Inputs("workload") {
		if err := l.tolerate(in, l.load(ctx, in, s)); err != nil {
			return nil, err
		}
	}
	report := &Report{Workloads: []Workload{}, Forbidden: l.forbidden}
	for _, w := range findings.Judge(s).Workloads {
		var cause *Cause
		if c := w.Cause; c != nil {
			cause = &Cause{c.Reason, c.Detail, c.Remedy, c.Pod}
		}
		report.Workloads = append(report.Workloads, Workload{w.Kind, w.Resource, w.Namespace, w.Name, w.Ready, w.Desired, w.Missing, Health(w.Health), w.Summary, cause})
	}
	return report, nil
}

type lister struct {
	get       Getter
	namespace string
	now       *time.Time // set to the cluster time of each response
	forbidden []string
}

// tolerate records a kind that the user may not list, and skips one that an older server lacks.
func (l *lister) tolerate(in *findings.Input, err error) error {
	switch code := codeOf(err); {
	case in.Resource == "pods", code != http.StatusForbidden && code != http.StatusNotFound:
		return err
	case in.ClusterScoped:
		// The role "view" has no Nodes. Their pods then turn unready when the Node does, which is later.
	case code == http.StatusForbidden:
		l.forbidden = append(l.forbidden, in.Resource)
	}
	return nil
}

func codeOf(err error) int {
	if status, ok := errors.AsType[*StatusError](err); ok {
		return status.Code
	}
	return 0
}

func (l *lister) uri(in *findings.Input) string {
	path := in.APIPath()
	if l.namespace != "" && !in.ClusterScoped {
		path += "/namespaces/" + l.namespace
	}
	// A request that names a revision needs no leader.
	return path + "/" + in.Resource + "?" + url.Values{"resourceVersion": {"1"}, "fieldSelector": {in.FieldSelector}}.Encode()
}

// load adds the objects of an input to a state. It holds one whole object at a time, however long the list is.
func (l *lister) load(ctx context.Context, in *findings.Input, s *findings.State) error {
	add := func(item json.RawMessage) error {
		kept, err := in.Keep(item)
		in.Add(s, kept)
		return err
	}
	resp, err := l.get(ctx, l.uri(in))
	if err != nil {
		return fmt.Errorf("list %s: %w", in.Resource, err)
	}
	defer resp.Body.Close()
	if *l.now, err = http.ParseTime(resp.Header.Get("Date")); err != nil { // the server does not know the cluster time
		*l.now = time.Now()
	}
	if resp.StatusCode != http.StatusOK {
		err = statusError(resp)
	} else {
		err = decodeItems(json.NewDecoder(resp.Body), add)
	}
	if err != nil {
		return fmt.Errorf("list %s: %w", in.Resource, err)
	}
	return nil
}

func statusError(resp *http.Response) error {
	body, err := io.ReadAll(io.LimitReader(resp.Body, 16<<10))
	if err != nil {
		return err
	}
	var status struct{ Message string }
	if json.Unmarshal(body, &status) != nil || status.Message == "" {
		status.Message = strings.TrimSpace(string(body))
	}
	return &StatusError{resp.StatusCode, status.Message}
}

// decodeItems reads a list up to its closing brace, so that a truncated one is an error.
func decodeItems(d *json.Decoder, add func(json.RawMessage) error) error {
	expect := func(tokens ...json.Token) (json.Token, error) {
		token, err := d.Token()
		if err == nil && !slices.Contains(tokens, token) {
			err = fmt.Errorf("the response is not a list: unexpected %v", token)
		}
		return token, err
	}
	if _, err := expect(json.Delim('{')); err != nil {
		return err
	}
	for d.More() {
		key, err := d.Token()
		if err != nil {
			return err
		}
		if key != "items" {
			if err := d.Decode(new(json.RawMessage)); err != nil {
				return err
			}
			continue
		}
		if start, err := expect(json.Delim('['), nil); err != nil {
			return err
		} else if start == nil {
			continue
		}
		for d.More() {
			var item json.RawMessage
			if err := d.Decode(&item); err != nil {
				return err
			}
			if err := add(item); err != nil {
				return err
			}
		}
		if _, err := expect(json.Delim(']')); err != nil {
			return err
		}
	}
	_, err := expect(json.Delim('}'))
	return err
}
