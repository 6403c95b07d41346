//go:build !race && !shepherddebug

package apiserver

import (
	"fmt"
	"net/http"
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/shepherd-project/shepherd/api/apiserver/internal/authn"
	"github.com/shepherd-project/shepherd/api/apiserver/internal/codec"
	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/fsm"
)

// TestWriteAllocations holds budgets for the leader's half of a write: planning, applying and
// responding, without HTTP and Raft. Each budget is about 5% above the measured count.
//
//gate:norace
func TestWriteAllocations(t *testing.T) {
	t.Run("ConfigMap create in JSON", func(t *testing.T) {
		requireAllocations(t, newFixture(t), 122, func(name string) *wire.Request {
			body := fmt.Appendf(nil, `{"metadata":{"name":%q},"data":{"v":%[1]q}}`, name)
			return adminWrite("POST", configMaps, codec.TypeJSON, codec.TypeJSON, body)
		})
	})
	t.Run("ConfigMap create in protobuf", func(t *testing.T) {
		requireAllocations(t, newFixture(t), 96, func(name string) *wire.Request {
			obj := &corev1.ConfigMap{ObjectMeta: metav1.ObjectMeta{Name: name, Labels: map[string]string{"app": name}}}
			body, err := codec.EncodeProtobuf(corev1.SchemeGroupVersion.WithKind("ConfigMap"), obj)
			if err != nil {
				t.Fatal(err)
			}
			return adminWrite("POST", configMaps, codec.TypeProtobuf, codec.TypeProtobuf, body)
		})
	})
	t.Run("pod status patch", func(t *testing.T) {
		f := newFixture(t)
		requireAllocations(t, f, 288, func(name string) *wire.Request {
			f.put(&corev1.Pod{
				ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: name, Labels: map[string]string{"app": "web"}},
				Spec:       corev1.PodSpec{NodeName: "n", Containers: []corev1.Container{{Name: "c", Image: "web:1"}}},
			})
			path := "/api/v1/namespaces/default/pods/" + name + "/status"
			body := `{"status":{"phase":"Running","podIP":"10.42.0.2","conditions":[{"type":"Ready","status":"True"}]}}`
			return adminWrite("PATCH", path, string(types.StrategicMergePatchType), codec.TypeProtobuf, []byte(body))
		})
	})
}

func adminWrite(method, path, contentType, accept string, body []byte) *wire.Request {
	id := fsm.NewRequestID(1)
	return &wire.Request{
		Nonce: id.Nonce, BaseRevision: id.BaseRevision, Term: 1, User: "admin", Groups: []string{authn.GroupMasters},
		Method: method, Path: path, Body: body,
		Header: http.Header{"Content-Type": {contentType}, "Accept": {accept}, "User-Agent": {"test/1.0"}},
	}
}

// requireAllocations limits the mean allocations of the requests that prepare returns, each for another name.
func requireAllocations(t *testing.T, f *fixture, budget float64, prepare func(name string) *wire.Request) {
	t.Helper()
	const runs = 500
	var requests []*wire.Request
	for i := range runs + 1 { // AllocsPerRun warms up once
		requests = append(requests, prepare(fmt.Sprint("object-", i)))
	}
	got := testing.AllocsPerRun(runs, func() {
		resp := f.server.HandleForwarded(t.Context(), requests[0])
		if !resp.Committed || resp.Status >= http.StatusMultipleChoices {
			t.Fatalf("the write was not committed: %d %s", resp.Status, resp.Body)
		}
		requests = requests[1:]
	})
	t.Logf("%v allocations per write", got)
	if got > budget {
		t.Errorf("that exceeds the budget of %v; find the cause with -memprofile and -memprofilerate=1", budget)
	}
}
