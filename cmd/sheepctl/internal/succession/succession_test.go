package succession

import (
	"encoding/json"
	"maps"
	"reflect"
	"slices"
	"testing"

	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	"sigs.k8s.io/yaml"

	"github.com/shepherd-project/shepherd/cmd/internal/layout"
)

func decode[T any](t *testing.T, text string) (v T) {
	t.Helper()
	if err := yaml.Unmarshal([]byte(text), &v); err != nil {
		t.Fatal(err)
	}
	return v
}

func wantJSON(t *testing.T, got any, want string) {
	t.Helper()
	text, err := json.Marshal(got)
	if err != nil || !reflect.DeepEqual(decode[any](t, string(text)), decode[any](t, want)) {
		t.Errorf("got %s, %v\nwant %s", text, err, want)
	}
}

func TestPair(t *testing.T) {
	both := func(name string, addresses ...string) Machine {
		return Machine{Name: name, Addresses: addresses, Server: true, Worker: true}
	}
	arm := func(name string) Machine { return Machine{Name: name, Worker: true, Arch: "arm64"} }
	x86 := func(name string) Machine { return Machine{Name: name, Worker: true, Arch: "amd64"} }
	for name, c := range map[string]struct {
		old, next []Machine
		want      map[string]string
	}{
		"in order":      {[]Machine{both("a"), both("b")}, []Machine{both("z"), both("x")}, map[string]string{"z": "a", "x": "b"}},
		"by name":       {[]Machine{both("a"), both("b")}, []Machine{both("x"), both("a")}, map[string]string{"x": "b", "a": "a"}},
		"by address":    {[]Machine{both("a", "1"), both("b", "2")}, []Machine{both("x", "2"), both("z", "3")}, map[string]string{"x": "b", "z": "a"}},
		"by CPU":        {[]Machine{arm("a"), x86("b")}, []Machine{x86("x"), arm("z")}, map[string]string{"x": "b", "z": "a"}},
		"workers first": {[]Machine{{Name: "a", Server: true}, x86("b")}, []Machine{{Name: "x", Server: true, Worker: true, Arch: "amd64"}}, map[string]string{"x": "b"}},
		"no such role":  {[]Machine{x86("a")}, []Machine{{Name: "x", Server: true}}, map[string]string{}},
		"more than old": {[]Machine{both("a")}, []Machine{both("x"), both("z")}, map[string]string{"x": "a"}},
	} {
		if got := Pair(c.old, c.next); !maps.Equal(got, c.want) {
			t.Errorf("%s: %v, want %v", name, got, c.want)
		}
	}
}

func TestRoleHasOnlyWhatAdministratorsSet(t *testing.T) {
	old := decode[corev1.Node](t, `
metadata:
  name: a
  labels: {kubernetes.io/hostname: a, kubernetes.io/arch: arm64, disk: ssd, rack: "1", lvm/node: a, topology.kubernetes.io/zone: z1}
  annotations: {shepherd.io/ingress-node: "", shepherd.io/node-ip: 10.0.0.1}
spec:
  providerID: cloud://1
  taints: [{key: db, effect: NoSchedule}, {key: node.kubernetes.io/unreachable, effect: NoExecute}, {key: shepherd.io/cannot-start-pods, effect: NoSchedule}]`)
	drivers := decode[[]storagev1.CSINode](t, `[{metadata: {name: a}, spec: {drivers: [{topologyKeys: [lvm/node]}]}}]`)
	next := decode[corev1.Node](t, `{metadata: {resourceVersion: "7", labels: {rack: "2"}}, spec: {taints: [{key: own, effect: NoSchedule}]}}`)
	wantJSON(t, RoleOf(&old, drivers).Patch(&next), `
metadata: {resourceVersion: "7", labels: {disk: ssd}, annotations: {shepherd.io/ingress-node: ""}}
spec: {taints: [{key: own, effect: NoSchedule}, {key: db, effect: NoSchedule}]}`)
}

func TestSettings(t *testing.T) {
	old := layout.Settings{"name": {"a"}, "join": {"b"}, "advertise": {"10.0.0.1"}, "addr": {"10.0.0.1:6443"}, "local-addr": {"127.0.0.1:1"},
		"api-address": {"api.example"}, "oidc-ca-file": {"/ca"}, "oidc-issuer-url": {"u"}, "dns": {"/bin/dns"}, "dns-domain": {"d"}}
	kept := Settings(old, false)
	wantJSON(t, kept, `{addr: [":6443"], local-addr: ["127.0.0.1:1"], api-address: [api.example], oidc-ca-file: [/ca], oidc-issuer-url: [u], dns: [/bin/dns], dns-domain: [d]}`)
	if same := Settings(old, true); same.Get("advertise") != "10.0.0.1" || same.Get("addr") != "10.0.0.1:6443" {
		t.Errorf("at the same address: %v", same)
	}
	if got := Files(kept); !slices.Equal(got, []string{"dns", "oidc-ca-file"}) {
		t.Errorf("files = %v", got)
	}
	for key, want := range map[string][]string{"dns": {"dns"}, "oidc-ca-file": {"oidc-ca-file", "oidc-issuer-url"}} {
		if rest, removed := Without(kept, key); !slices.Equal(removed, want) || len(rest) != len(kept)-len(want) {
			t.Errorf("without %s: %v remain and %v are removed, want %v removed", key, rest, removed, want)
		}
	}
}

func TestRepin(t *testing.T) {
	successors := map[string]string{"a": "x", "b": "b"}
	affinity := func(name string) string {
		return `affinity: {nodeAffinity: {requiredDuringSchedulingIgnoredDuringExecution: {nodeSelectorTerms: [{matchExpressions: [
			{key: kubernetes.io/hostname, operator: In, values: [c, ` + name + `]}, {key: rack, operator: In, values: [a]}]}]}}}`
	}
	for spec, want := range map[string]string{
		`nodeName: a`: `nodeName: x`,
		`nodeSelector: {kubernetes.io/hostname: a}`: `nodeSelector: {kubernetes.io/hostname: x}`,
		affinity("a"):                          affinity("x"),
		`nodeName: b, nodeSelector: {rack: a}`: "",
	} {
		for kind, path := range map[string][2]string{"deployment": {"{spec: {template: {spec: {", "}}}}"}, "cronjob": {"{spec: {jobTemplate: {spec: {template: {spec: {", "}}}}}}"}} {
			w := decode[Workload](t, path[0]+spec+path[1])
			w.Kind = kind
			for range 2 { // it does not change the workload
				if want == "" {
					wantJSON(t, w.Repin(successors), "null")
				} else {
					wantJSON(t, w.Repin(successors), path[0]+want+path[1])
				}
			}
		}
	}
}

func TestOnlyPodsThatNeverEndAreRecreated(t *testing.T) {
	pod := decode[corev1.Pod](t, `{metadata: {name: p, uid: u}, spec: {nodeName: a, restartPolicy: Always}}`)
	if got := Recreated(&pod, map[string]string{"a": "x"}); got == nil || got.Spec.NodeName != "x" || got.UID != "" {
		t.Errorf("recreated: %+v", got)
	}
	pod.Spec.RestartPolicy = corev1.RestartPolicyNever
	if got := Recreated(&pod, nil); got != nil {
		t.Errorf("a task would run again: %+v", got)
	}
	pod = decode[corev1.Pod](t, `spec: {nodeName: a, restartPolicy: Always, containers: [{restartPolicy: Never}]}`)
	if got := Recreated(&pod, nil); got != nil {
		t.Errorf("a container's task would run again: %+v", got)
	}
	if got := workloadOf(&pod); got != "" {
		t.Errorf("a container's task is awaited as %q", got)
	}
}

func TestCompare(t *testing.T) {
	pod := func(kind, owner, node, status string) corev1.Pod {
		return decode[corev1.Pod](t, `{metadata: {namespace: ns, name: p, labels: {pod-template-hash: h},
			ownerReferences: [{apiVersion: apps/v1, controller: true, kind: `+kind+`, name: `+owner+`}]},
			spec: {restartPolicy: Always, nodeName: `+node+`, volumes: [{persistentVolumeClaim: {claimName: data}}]},
			status: {conditions: [{type: Ready, status: "`+status+`"}]}}`)
	}
	workload := func(kind, name, replicas string) Workload {
		w := decode[Workload](t, `{metadata: {namespace: ns, name: `+name+`}, spec: {replicas: `+replicas+`}}`)
		w.Kind = kind
		return w
	}
	web, db := pod("ReplicaSet", "web-h", "dead", "True"), pod("StatefulSet", "db", "dead", "True")
	before := []corev1.Pod{web, web, web, db, pod("StatefulSet", "broken", "dead", "False"), pod("StatefulSet", "deleted", "dead", "True")}
	now := []corev1.Pod{pod("ReplicaSet", "web-h", "x", "True"), db}
	workloads := []Workload{workload("deployment", "web", "2"), workload("statefulset", "db", "1"), workload("statefulset", "broken", "1")}
	got := Compare(before, now, workloads, func(p *corev1.Pod) bool { return p.Spec.NodeName != "dead" })
	want := []Readiness{
		{Workload: "deployment ns/web", Ready: 1, Want: 2},
		{Workload: "statefulset ns/db", Want: 1, Why: "pod p is not confirmed by node dead", Claims: []string{"ns/data"}},
	}
	if !reflect.DeepEqual(got, want) {
		t.Errorf("got %+v\nwant %+v", got, want)
	}
	surplus := Compare(before[:2], before[:3], workloads, func(*corev1.Pod) bool { return true })
	if surplus[0].Ready != 2 || surplus[0].Want != 2 {
		t.Errorf("with a pod that has not ended yet: %+v", surplus)
	}
}
