package grant

import (
	"bytes"
	"encoding/json"
	"io"
	"net/http"
	"path"
	"slices"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/kubernetes/scheme"
	"k8s.io/client-go/rest"
	podsecurity "k8s.io/pod-security-admission/api"
)

// shopServer has the namespace shop with one pod. It records the lists that it serves.
type shopServer struct {
	t         *testing.T
	namespace corev1.Namespace
	pod       corev1.Pod
	listed    []string
}

func (s *shopServer) RoundTrip(req *http.Request) (*http.Response, error) {
	var object any = &s.namespace
	switch resource := path.Base(req.URL.Path); {
	case req.Method == http.MethodPut:
		sent, err := io.ReadAll(req.Body)
		if err != nil {
			return nil, err
		}
		if err := runtime.DecodeInto(scheme.Codecs.UniversalDeserializer(), sent, &s.namespace); err != nil {
			return nil, err
		}
	case resource != "shop":
		s.listed = append(s.listed, resource)
		if accept := req.Header.Get("Accept"); !strings.HasPrefix(accept, runtime.ContentTypeProtobuf) {
			s.t.Errorf("the %s are listed as %s", resource, accept)
		}
		list := &corev1.PodList{TypeMeta: metav1.TypeMeta{APIVersion: "v1", Kind: "PodList"}}
		if resource == "pods" {
			list.Items = append(list.Items, s.pod)
		}
		object = list
	}
	body, err := json.Marshal(object)
	header := http.Header{"Content-Type": {runtime.ContentTypeJSON}}
	return &http.Response{StatusCode: http.StatusOK, Header: header, Body: io.NopCloser(bytes.NewReader(body))}, err
}

// A grant enforces the level, and then examines the namespace for its warnings.
func TestGrantListsOnlyWhatDecides(t *testing.T) {
	all := []string{"deployments", "statefulsets", "daemonsets", "cronjobs", "jobs", "replicasets", "replicationcontrollers", "pods"}
	for name, c := range map[string]struct {
		level, wantLevel string
		hostNetwork      bool
		wantListed       []string
	}{
		"no level":                  {wantLevel: "baseline", wantListed: slices.Concat(all, []string{"pods"})},
		"no level, and a violation": {hostNetwork: true, wantListed: slices.Concat(all, all)},
		"enforced":                  {level: "restricted", wantLevel: "restricted", hostNetwork: true, wantListed: []string{"pods"}},
		"privileged":                {level: "privileged", wantListed: all},
	} {
		t.Run(name, func(t *testing.T) {
			server := &shopServer{t: t}
			server.namespace.Name = "shop"
			server.pod.Spec.HostNetwork = c.hostNetwork
			if c.level != "" {
				server.namespace.Labels = map[string]string{podsecurity.EnforceLevelLabel: c.level}
			}
			client, err := kubernetes.NewForConfig(&rest.Config{Host: "http://127.0.0.1", Transport: server, QPS: -1})
			if err != nil {
				t.Fatal(err)
			}
			m := &Manager{Client: client}
			if level, err := m.enforceBaseline(t.Context(), "shop"); err != nil || level != c.wantLevel {
				t.Fatalf("the level is %q, %v; want %q", level, err, c.wantLevel)
			}
			if n, err := m.namespace(t.Context(), "shop"); err != nil || (len(n.violations) > 0) != c.hostNetwork {
				t.Errorf("the violations are %q, %v", n.violations, err)
			}
			if !slices.Equal(server.listed, c.wantListed) {
				t.Errorf("it lists %v, want %v", server.listed, c.wantListed)
			}
		})
	}
}
