package apiserver

import (
	"fmt"
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/shepherd-project/shepherd/api/apiserver/internal/codec"
	"github.com/shepherd-project/shepherd/api/wire/nodefeature"
)

func TestPodsNeedNodeFeatures(t *testing.T) {
	t.Parallel()
	const pods = "/api/v1/namespaces/default/pods"
	f := newFixture(t)
	for name, declared := range map[string][]string{"old": nil, "new": {nodefeature.UserNamespaces}} {
		f.put(&corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: name},
			Status: corev1.NodeStatus{DeclaredFeatures: declared, NodeInfo: corev1.NodeSystemInfo{ContainerRuntimeVersion: "shepherd://1"}}})
	}
	f.put(&corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: "virtual"}})
	create := func(name, node string) reply {
		return f.do("POST", pods, codec.TypeJSON, object(name, fmt.Sprintf(`"spec":{"nodeName":%q,"hostUsers":false,"containers":[{"name":"c","image":"i"}]}`, node)))
	}
	bind := func(node string) reply {
		return f.do("POST", pods+"/c/binding", codec.TypeJSON, object("c", fmt.Sprintf(`"target":{"name":%q}`, node)))
	}
	const lacks = "node old lacks the feature UserNamespaces (for hostUsers: false)"
	f.want(create("a", "old"), 403, lacks)
	f.want(create("a", "new"), 201, "")
	f.want(create("b", "virtual"), 201, "")
	f.want(create("c", ""), 201, "")
	f.want(bind("old"), 409, lacks)
	f.want(bind("new"), 201, "")
}

func TestOutdatedAgentKeepsItsPodsAndGetsNoOthers(t *testing.T) {
	t.Parallel()
	const pods, refusal = "/api/v1/namespaces/default/pods", "node old gets no new pods, because it has an agent older than v0.11.0"
	f := newFixture(t)
	create := func(name, node string) reply {
		return f.do("POST", pods, codec.TypeJSON, object(name, fmt.Sprintf(`"spec":{"nodeName":%q,"containers":[{"name":"c","image":"i"}]}`, node)))
	}
	f.want(create("kept", "old"), 201, "")
	node := &corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: "old"}}
	node.Status.NodeInfo.ContainerRuntimeVersion = "shepherd://0.9.0+61c4a64"
	f.put(node)

	f.want(create("pinned", "old"), 403, refusal)
	f.want(create("free", ""), 201, "")
	f.want(f.do("POST", pods+"/free/binding", codec.TypeJSON, object("free", `"target":{"name":"old"}`)), 409, refusal)
	const merge = "application/merge-patch+json"
	f.want(f.do("PATCH", pods+"/kept", merge, `{"metadata":{"labels":{"a":"b"}}}`), 200, "")
	f.want(f.do("PATCH", pods+"/kept/status", merge, `{"status":{"phase":"Running"}}`), 200, "Running")
}
