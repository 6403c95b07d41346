package lastoutput

import (
	"encoding/json"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	typedcorev1 "k8s.io/client-go/kubernetes/typed/core/v1"
	"k8s.io/client-go/rest"

	"github.com/shepherd-project/shepherd/api/wire/postmortem"
)

// A node that was too slow for the list may still send a log.
func TestOnlyAnAbsentAgentIsNotAskedForLogs(t *testing.T) {
	pod := corev1.Pod{ObjectMeta: metav1.ObjectMeta{Name: "web"}}
	pod.Spec = corev1.PodSpec{NodeName: "a", Containers: []corev1.Container{{Name: "main"}}}
	pod.Status.ContainerStatuses = []corev1.ContainerStatus{
		{Name: "main", State: corev1.ContainerState{Terminated: &corev1.ContainerStateTerminated{ExitCode: 1}}},
	}
	for _, noAgent := range []bool{false, true} {
		server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			var response any = "the log"
			switch r.URL.Path {
			case "/api/v1/namespaces/shop/pods":
				response = corev1.PodList{Items: []corev1.Pod{pod}}
			case postmortem.Path("shop"):
				response = postmortem.List{Unavailable: []postmortem.Unavailable{{Node: "a", NoAgent: noAgent}}}
			}
			w.Header().Set("Content-Type", "application/json")
			if err := json.NewEncoder(w).Encode(response); err != nil {
				t.Error(err)
			}
		}))
		defer server.Close()
		var notes strings.Builder
		client := typedcorev1.NewForConfigOrDie(&rest.Config{Host: server.URL})
		list, err := (&Reader{Client: client, Namespace: "shop", Workload: "pod/web", Limit: 1, Notes: &notes}).Read(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		hasLog := strings.Contains(list.Pods[0].Containers[0].Runs[0].Output, "the log")
		warns := strings.Contains(notes.String(), "the output of pod web is missing")
		if hasLog == noAgent || warns != noAgent {
			t.Errorf("without an agent: %t; has the log: %t; notes: %s", noAgent, hasLog, notes.String())
		}
	}
}
