package parity

import (
	"encoding/json"
	"fmt"
	"maps"
	"reflect"
	"regexp"
	"slices"
	"strings"
)

type object = map[string]any

type response struct {
	code     int
	body     object
	warnings []string
}

func (r response) ok() bool { return r.code < 300 }

// text is the error message and the warnings.
func (r response) text() string {
	if r.ok() {
		return strings.Join(r.warnings, "; ")
	}
	return fmt.Sprint(r.body["message"])
}

// facts lists how the response differs from the object that was sent, and its warnings.
func (r response) facts(sent any) []string {
	if !r.ok() {
		return nil
	}
	facts := []string{"Status"}
	if r.body["kind"] != "Status" {
		facts = diff("", stable("", sent), stable("", r.body))
	}
	for _, w := range r.warnings {
		if subject, _, _ := strings.Cut(w, ": "); !ownWarning(w) {
			subject, _, _ = strings.Cut(subject, "; ")
			facts = append(facts, "warn("+subject+")")
		}
	}
	slices.Sort(facts)
	return slices.Compact(facts)
}

var (
	uuid      = regexp.MustCompile(`^[0-9a-f]{8}-[0-9a-f-]{27}$`)
	timestamp = regexp.MustCompile(`^\d{4}-\d\d-\d\dT`)
	generated = regexp.MustCompile(`^(full|kube-api-access)-\w{5}$`)
)

// stable copies a value without what differs from one run to the next.
func stable(key string, value any) any {
	switch v := value.(type) {
	case object:
		out := make(object, len(v))
		for k, member := range v {
			if member != nil && (key != "metadata" || !slices.Contains([]string{"uid", "resourceVersion", "creationTimestamp", "managedFields", "namespace"}, k)) {
				out[k] = stable(k, member)
			}
		}
		return out
	case []any:
		out := make([]any, len(v))
		for i := range v {
			out[i] = stable(key, v[i])
		}
		return out
	case float64:
		if (key == "nodePort" || key == "healthCheckNodePort") && v >= 30000 {
			return "PORT"
		}
	case string:
		switch {
		case uuid.MatchString(v):
			return "UID"
		case timestamp.MatchString(v) && !strings.HasPrefix(v, "2020"):
			return "NOW"
		case generated.MatchString(v):
			return "NAME"
		case strings.HasPrefix(v, "10.43."):
			return "IP"
		}
	}
	return value
}

// diff lists what turns a into b. An absent field equals an empty one that was sent.
func diff(path string, a, b any) (facts []string) {
	switch to := b.(type) {
	case nil:
		if v := reflect.ValueOf(a); a == nil || v.IsZero() || (v.Kind() == reflect.Map || v.Kind() == reflect.Slice) && v.Len() == 0 {
			return nil
		}
		return []string{"-" + path}
	case object:
		from, _ := a.(object)
		if from == nil && len(to) == 0 {
			break
		}
		keys := maps.Clone(to)
		maps.Copy(keys, from)
		for key := range keys {
			facts = append(facts, diff(strings.TrimPrefix(path+"."+key, "."), from[key], to[key])...)
		}
		return facts
	case []any:
		if from, _ := a.([]any); len(from) <= len(to) && len(from) > 0 {
			if len(from) < len(to) {
				facts = []string{path + "+=" + string(must(json.Marshal(to[len(from):])))}
			}
			for i := range from {
				facts = append(facts, diff(fmt.Sprintf("%s[%d]", path, i), from[i], to[i])...)
			}
			return facts
		}
	}
	if reflect.DeepEqual(a, b) {
		return nil
	}
	return []string{path + "=" + string(must(json.Marshal(b)))}
}

// beyond shortens the facts about a variation of a field by those about the unchanged sample.
func beyond(facts, usual []string, field string) (out []string) {
	for _, f := range facts {
		if !slices.Contains(usual, f) {
			out = append(out, strings.Replace(f, field, "@", 1))
		}
	}
	for _, u := range usual {
		path, _, _ := strings.Cut(u, "=")
		if !strings.Contains(path, field) && !slices.ContainsFunc(facts, func(f string) bool { return f == path || strings.HasPrefix(f, path+"=") }) {
			out = append(out, "!"+path)
		}
	}
	return out
}

// must is for errors that only a fault in this test or its data can cause.
func must[T any](value T, err error) T {
	if err != nil {
		panic(err)
	}
	return value
}
