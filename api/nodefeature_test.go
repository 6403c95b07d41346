package api

import (
	"fmt"
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/shepherd-project/shepherd/api/internal/codec"
	"github.com/shepherd-project/shepherd/api/nodefeature"
	"github.com/shepherd-project/shepherd/fsm"
)

func TestPodsNeedNodeFeatures(t *testing.T) {
	t.Parallel()
	const pods = "/api/v1/namespaces/default/pods"
	f := newFixture(t)
	for name, declared := range map[string][]string{"old": nil, "new": {nodefeature.HostnameFQDN}} {
		f.put(&corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: name},
			Status: corev1.NodeStatus{DeclaredFeatures: declared, NodeInfo: corev1.NodeSystemInfo{ContainerRuntimeVersion: "shepherd://1"}}})
	}
	f.put(&corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: "virtual"}})
	create := func(name, node string) reply {
		return f.do("POST", pods, codec.TypeJSON, object(name, fmt.Sprintf(`"spec":{"nodeName":%q,"setHostnameAsFQDN":true,"containers":[{"name":"c","image":"i"}]}`, node)))
	}
	bind := func(node string) reply {
		return f.do("POST", pods+"/c/binding", codec.TypeJSON, object("c", fmt.Sprintf(`"target":{"name":%q}`, node)))
	}
	const lacks = "node old lacks the feature HostnameFQDN (for setHostnameAsFQDN)"
	f.want(create("a", "new"), 403, "setHostnameAsFQDN cannot be used until every server is upgraded")
	f.upgraded()
	f.want(create("a", "old"), 403, lacks)
	f.want(create("a", "new"), 201, "")
	f.want(create("b", "virtual"), 201, "")
	f.want(create("c", ""), 201, "")
	f.want(bind("old"), 409, lacks)
	f.want(bind("new"), 201, "")
}

func TestWorkloadFieldsNeedTheirLevel(t *testing.T) {
	t.Parallel()
	const (
		pods = "/api/v1/namespaces/default/pods"
		spec = `"spec":{"volumes":[{"name":"v"}],"containers":[{"name":"c","image":"i",%s}]}`
		env  = `"env":[{"name":"A","valueFrom":{"fileKeyRef":{"volumeName":"v","path":"p","key":"K"}}}]`
		zero = `,"minReplicas":0,"metrics":[{"type":"External",` +
			`"external":{"metric":{"name":"queue"},"target":{"type":"Value","value":"1"}}}]`
	)
	older := newFixture(t)
	level := fsm.LevelData(fsm.LevelWorkloads - 1)
	older.apply(fsm.Op{Verb: fsm.Create, Key: fsm.LevelKey, UID: "level", Data: level}, nil)
	current := newFixture(t)
	current.upgraded()
	for _, test := range []struct{ field, path, body string }{
		{"restartPolicy", pods, object("a", fmt.Sprintf(spec, `"restartPolicy":"Never"`))},
		{"fileKeyRef", pods, object("b", fmt.Sprintf(spec, env))},
		{"minReplicas: 0", newAutoscalers, autoscalerBody("v2", zero)},
	} {
		refusal := test.field + " cannot be used until every server is upgraded"
		older.want(older.do("POST", test.path, codec.TypeJSON, test.body), 403, refusal)
		current.want(current.do("POST", test.path, codec.TypeJSON, test.body), 201, "")
	}
}
