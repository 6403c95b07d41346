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

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/validation"

	"github.com/shepherd-project/shepherd/api/wire"
)

// Getter sends a GET for JSON to the API. The URI begins with a slash.
type Getter func(ctx context.Context, uri string) (*http.Response, error)

// kind is a kind of object that Examine lists.
type kind struct{ name, resource, group string }

// id is the resource as kubectl takes it.
func (k kind) id() string { return strings.TrimSuffix(k.resource+"."+k.group, ".") }

var (
	podKind   = kind{"Pod", "pods", ""}
	nodeKind  = kind{"Node", "nodes", ""}
	eventKind = kind{"Event", "events", ""}
	// controllerKinds has owners before what they own.
	controllerKinds = []kind{
		{"Deployment", "deployments", "apps"}, {"StatefulSet", "statefulsets", "apps"}, {"DaemonSet", "daemonsets", "apps"},
		{"ReplicaSet", "replicasets", "apps"}, {"ReplicationController", "replicationcontrollers", ""},
		{"CronJob", "cronjobs", "batch"}, {"Job", "jobs", "batch"},
	}
)

// metadata leaves out labels, annotations and managed fields, which are most of an object.
type metadata struct {
	Name, Namespace   string
	UID               types.UID
	CreationTimestamp time.Time
	DeletionTimestamp time.Time
	OwnerReferences   []metav1.OwnerReference
}

// owner returns the UID of the object's controller, or "".
func (m *metadata) owner() types.UID {
	for _, r := range m.OwnerReferences {
		if r.Controller != nil && *r.Controller {
			return r.UID
		}
	}
	return ""
}

// controller has the fields of all controllerKinds that say what they want, and why they fail.
type controller struct {
	Metadata metadata
	Spec     struct {
		Replicas int
		Suspend  bool
	}
	Status struct {
		DesiredNumberScheduled int
		Conditions             []condition
	}
}

type condition struct {
	Type, Status, Reason, Message string
	LastUpdateTime                time.Time
}

type pod struct {
	Metadata metadata
	Spec     struct {
		NodeName                   string
		Containers, InitContainers []struct{ ReadinessProbe, StartupProbe corev1.Probe }
		Volumes                    []struct{ PersistentVolumeClaim struct{ ClaimName string } }
	}
	Status corev1.PodStatus
}

type event struct {
	InvolvedObject  corev1.ObjectReference
	Reason, Message string
	LastTimestamp   time.Time
	EventTime       time.Time // in place of LastTimestamp, from the newer API
}

// Examine judges the workloads of a namespace, or of all if it is "". It reads one server's own
// state, so it works without a leader. An error from the API wraps a *StatusError.
func Examine(ctx context.Context, get Getter, namespace string) (*Report, error) {
	if namespace != "" && len(validation.IsDNS1123Label(namespace)) > 0 {
		return nil, &StatusError{http.StatusBadRequest, fmt.Sprintf("%q is not a valid namespace name", namespace)}
	}
	s := newSurvey()
	l := &lister{get: get, namespace: namespace, now: &s.now}
	for _, k := range controllerKinds {
		if err := l.tolerate(k, list(ctx, l, k, "", func(c *controller) { s.addController(k, c) })); err != nil {
			return nil, err
		}
	}
	// The role "view" has no Nodes. Their pods then turn unready when the Node does, which is later.
	err := list(ctx, l, nodeKind, "", func(n *corev1.Node) { s.unreachable[n.Name] = wire.VerdictOf(n) != wire.Reachable })
	if err != nil && codeOf(err) != http.StatusForbidden {
		return nil, err
	}
	if err := list(ctx, l, podKind, "", s.addPod); err != nil {
		return nil, err
	}
	if s.wantEvents() {
		if err := l.tolerate(eventKind, list(ctx, l, eventKind, "type=Warning", s.addEvent)); err != nil {
			return nil, err
		}
	}
	return &Report{Workloads: s.judge(), Forbidden: l.forbidden}, nil
}

type lister struct {
	get       Getter
	namespace string
	now       *time.Time // set to the cluster time of each response
	forbidden []string
}

// tolerate records a kind that the user may not list, and skips one that an older server lacks.
func (l *lister) tolerate(k kind, err error) error {
	switch codeOf(err) {
	case http.StatusForbidden:
		l.forbidden = append(l.forbidden, k.resource)
	case http.StatusNotFound:
	default:
		return err
	}
	return nil
}

func codeOf(err error) int {
	if status, ok := errors.AsType[*StatusError](err); ok {
		return status.Code
	}
	return 0
}

func (l *lister) uri(k kind, fieldSelector string) string {
	path := "/api/v1"
	if k.group != "" {
		path = "/apis/" + k.group + "/v1"
	}
	if l.namespace != "" && k != nodeKind {
		path += "/namespaces/" + l.namespace
	}
	// A request that names a revision needs no leader.
	return path + "/" + k.resource + "?" + url.Values{"resourceVersion": {"1"}, "fieldSelector": {fieldSelector}}.Encode()
}

// list calls add for each object. It holds one object at a time, however long the list is.
func list[T any](ctx context.Context, l *lister, k kind, fieldSelector string, add func(*T)) error {
	resp, err := l.get(ctx, l.uri(k, fieldSelector))
	if err != nil {
		return fmt.Errorf("list %s: %w", k.resource, err)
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
		return fmt.Errorf("list %s: %w", k.resource, err)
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
func decodeItems[T any](d *json.Decoder, add func(*T)) error {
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
			item := new(T)
			if err := d.Decode(item); err != nil {
				return err
			}
			add(item)
		}
		if _, err := expect(json.Delim(']')); err != nil {
			return err
		}
	}
	_, err := expect(json.Delim('}'))
	return err
}
