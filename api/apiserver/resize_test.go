package apiserver

import (
	"fmt"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"sigs.k8s.io/yaml"

	"github.com/shepherd-project/shepherd/api/apiserver/internal/codec"
	"github.com/shepherd-project/shepherd/api/resource"
)

// sendYAML creates an object, or patches it strategically.
func (f *fixture) sendYAML(method, path, text string) reply {
	f.t.Helper()
	body, err := yaml.YAMLToJSON([]byte(text))
	if err != nil {
		f.t.Fatal(err)
	}
	if method == "PATCH" {
		return f.do(method, path, "application/strategic-merge-patch+json", string(body))
	}
	return f.do(method, path, codec.TypeJSON, string(body))
}

func (f *fixture) resize(resources string) reply {
	return f.sendYAML("PATCH", pods+"/p/resize", "spec: {containers: [{name: a, resources: {"+resources+"}}]}")
}

func resizeFixture(t *testing.T) *fixture {
	f := newFixture(t)
	f.want(f.newPod("p", `"nodeName":"sized",`, `"requests":{"cpu":"1"},"limits":{"cpu":"8","memory":"1Gi"}`), 201, "Burstable")
	return f
}

func TestResizeSubresource(t *testing.T) {
	t.Parallel()
	f := resizeFixture(t)
	for resources, want := range map[string]string{
		"requests: {cpu: 8}":               "QOS Class may not change",
		"requests: {cpu: 9}":               "less than or equal to cpu limit",
		"requests: {cpu: -1}":              "greater than or equal to 0",
		"limits: {memory: null}":           "limits cannot be removed",
		"limits: {ephemeral-storage: 1Gi}": "only cpu and memory",
		"limits: {hugepages-2Mi: 2Mi}":     "only cpu and memory",
		"claims: [{name: c}]":              "ResourceClaims",
	} {
		f.want(f.resize(resources), 422, want)
	}
	const path = pods + "/p/resize"
	f.want(f.sendYAML("PATCH", path, "spec: {containers: [{name: b}]}"), 422, "added or removed")
	f.want(f.sendYAML("PATCH", path, "spec: {containers: [{name: a, resizePolicy: [{resourceName: cpu, restartPolicy: Maybe}]}]}"), 422, "Maybe")
	f.want(f.sendYAML("PATCH", pods+"/p", "spec: {containers: [{name: a, resources: {requests: {cpu: 2}}}]}"), 422, "may not change")
	f.unchanged(func() {
		f.want(f.sendYAML("PATCH", path, "{metadata: {labels: {a: b}}, spec: {containers: [{name: a, image: other}]}}"), 200, "")
	})
	f.want(f.resize("requests: {cpu: 2}"), 200, `"generation":2`)
	got := f.want(f.do("GET", path, "", ""), 200, `"cpu":"2"`)
	f.want(f.do("PUT", path, codec.TypeJSON, strings.Replace(string(got.body), `"cpu":"2"`, `"cpu":"3"`, 1)), 200, `"cpu":"3"`)
	f.want(f.do("PUT", path, codec.TypeJSON, string(got.body)), 409, "")
	applied := f.want(f.applies(path, "vpa", "{apiVersion: v1, kind: Pod, metadata: {name: p}, spec: {containers: [{name: a, image: i, resources: {requests: {cpu: 4}}}]}}", "force=true"), 200, `"cpu":"4"`)
	if owned := owners(t, applied)["vpa Apply resize"]; !strings.Contains(owned, "f:cpu") || strings.Contains(owned, "f:image") {
		t.Errorf("the applier owns %s", owned)
	}
	f.want(f.sendYAML("PATCH", path, "spec: {resources: {limits: {memory: 2Gi}}}"), 200, `"limits":{"cpu":"8","memory":"2Gi"}`)
	f.want(f.sendYAML("PATCH", path, "spec: {resources: {limits: {cpu: 5}}}"), 422, "pod limits of 5")
}

func TestResizeAdmission(t *testing.T) {
	t.Parallel()
	f := resizeFixture(t)
	node := &corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: "sized"}}
	node.Status.NodeInfo.ContainerRuntimeVersion = "shepherd://0.10.0"
	f.put(node)
	f.want(f.resize("requests: {cpu: 2}"), 403, "node sized has an agent older than")
	f.want(f.sendYAML("PATCH", "/api/v1/nodes/sized/status", "status: {nodeInfo: {containerRuntimeVersion: 'shepherd://1'}}"), 200, "")
	f.want(f.as("node:sized", "PATCH", pods+"/p/resize", "application/merge-patch+json", "{}"), 403, "")
	f.want(f.sendYAML("PATCH", pods+"/p/status", "status: {containerStatuses: [{name: a, state: {running: {}}}]}"), 200, "")
	f.want(f.resize("requests: {cpu: 2}"), 403, "has not reported")
	report := func(cpu int) {
		f.want(f.sendYAML("PATCH", pods+"/p/status", fmt.Sprintf(`status: {conditions: [{type: PodResizePending, status: "True", reason: Infeasible}],
  containerStatuses: [{name: a, allocatedResources: {cpu: %d}, resources: {requests: {cpu: %[1]d}}}]}`, cpu)), 200, "")
	}
	report(1)

	f.want(f.sendYAML("POST", "/api/v1/namespaces/default/limitranges", "{metadata: {name: l}, spec: {limits: [{type: Container, max: {cpu: 8}}]}}"), 201, "")
	f.want(f.resize("limits: {cpu: 9}"), 403, "maximum cpu usage per Container is 8")
	f.want(f.sendYAML("POST", "/api/v1/namespaces/default/resourcequotas", "{metadata: {name: q}, spec: {hard: {cpu: 3}}}"), 201, "")
	f.want(f.resize("requests: {cpu: 4}"), 403, "exceeded quota")
	for _, cpu := range []string{"2", "3"} { // the first creates the node's mark, the second changes it
		planned := resource.NoResize(f.store.View(), "sized")
		f.want(f.resize("requests: {cpu: "+cpu+"}"), 200, "")
		if planned == resource.NoResize(f.store.View(), "sized") {
			t.Error("a binding that was planned before the resize would still be applied")
		}
	}
	report(3)
	f.want(f.resize("requests: {cpu: 1}"), 200, "")
	f.want(f.newPod("other", "", `"requests":{"cpu":"2"}`), 403, "exceeded quota")
	report(1)
	f.want(f.newPod("other", "", `"requests":{"cpu":"2"}`), 201, "")

	f.webhook("validating", "sizes", "pods/resize", func(r *hookRequest, out *hookResponse) { out.Allowed = r.SubResource != "resize" })
	f.want(f.resize("limits: {cpu: 7}"), 400, "denied")
}

func TestPodLevelResourcesAndHugePages(t *testing.T) {
	t.Parallel()
	f := newFixture(t)
	try := func(pod, container, medium string, code int, want string) {
		t.Helper()
		f.want(f.sendYAML("POST", pods+"?dryRun=All", fmt.Sprintf(`{metadata: {name: p}, spec: {resources: {%s}, volumes: [{name: v, emptyDir: {medium: %q}}],
  containers: [{name: a, image: i, resources: {%[3]s}}, {name: b, image: i, resources: {%[3]s}}]}}`, pod, medium, container)), code, want)
	}
	try("limits: {cpu: 1, memory: 1Gi}", "", "", 201, "Guaranteed")
	try("limits: {cpu: 3}", "requests: {cpu: 1}", "", 201, `{"limits":{"cpu":"3"},"requests":{"cpu":"2"}}`)
	try("requests: {cpu: 3}", "limits: {cpu: 1}", "", 201, `{"limits":{"cpu":"3"},"requests":{"cpu":"3"}}`)
	try("requests: {cpu: 1}", "requests: {cpu: 1}", "", 422, "aggregate container requests of 2")
	try("limits: {cpu: 1}", "requests: {cpu: 0}, limits: {cpu: 2}", "", 422, "pod limits of 1")
	try("limits: {ephemeral-storage: 1Gi}", "", "", 422, "Unsupported value")

	const huge = "limits: {cpu: 1, hugepages-2Mi: 4Mi}"
	try("limits: {cpu: 2}", huge, "HugePages", 201, `"requests":{"cpu":"2","hugepages-2Mi":"8Mi"}`)
	try(huge, "", "HugePages-2Mi", 201, "")
	try("limits: {cpu: 2, hugepages-2Mi: 4Mi}", huge, "", 422, "aggregate container limits of 8Mi")
	try("", huge+", requests: {hugepages-2Mi: 2Mi}", "", 422, "must be equal")
	try("", "limits: {cpu: 1, hugepages-2Mi: 3Mi}", "", 422, "multiple of the page size")
	try("", "limits: {cpu: 1, hugepages-0: 2Mi}", "", 422, "multiple of the page size")
	try("", huge, "HugePages-1Gi", 422, "no such pages")
	try("", "", "HugePages", 422, "no such pages")
	try("", "limits: {cpu: 1, hugepages-2Mi: 4Mi, hugepages-1Gi: 1Gi}", "HugePages", 422, "name one")

	f.want(f.sendYAML("POST", "/api/v1/namespaces/default/resourcequotas", "{metadata: {name: q}, spec: {hard: {limits.cpu: 3, hugepages-2Mi: 6Mi}}}"), 201, "")
	try(huge, "", "", 201, "")
	try("", huge, "", 403, "requested: hugepages-2Mi=8Mi")
	try("limits: {cpu: 4}", "", "", 403, "requested: limits.cpu=4")
	try("limits: {memory: 1Gi}", "", "", 403, "must specify limits.cpu")
	f.want(f.sendYAML("POST", "/api/v1/namespaces/default/limitranges", "{metadata: {name: l}, spec: {limits: [{type: Pod, max: {cpu: 2}}, {type: Container, defaultRequest: {cpu: 100m}}]}}"), 201, "")
	try("limits: {cpu: 3}", "", "", 403, "maximum cpu usage per Pod is 2")
	try("limits: {cpu: 2}", "", "", 201, `{"limits":{"cpu":"2"},"requests":{"cpu":"200m"}}`)
}

// A container that cannot shrink keeps its memory, whatever the new pod-level resources say.
func TestResizeToPodLevelFreesNoQuotaEarly(t *testing.T) {
	t.Parallel()
	for _, name := range []string{"requests.memory", "limits.memory"} {
		f := newFixture(t)
		size := func(memory string) string {
			return fmt.Sprintf("{requests: {memory: %s}, limits: {memory: %[1]s}}", memory)
		}
		report := func(podLevel, allocated, applied string) {
			f.want(f.sendYAML("PATCH", pods+"/p/status", fmt.Sprintf("status: {%s containerStatuses: [{name: a, allocatedResources: {memory: %s}, resources: %s}]}",
				podLevel, allocated, size(applied))), 200, "")
		}
		another := func() reply { return f.newPod("other", "", `"limits":{"memory":"3Gi"}`) }
		f.want(f.sendYAML("POST", "/api/v1/namespaces/default/resourcequotas", "{metadata: {name: q}, spec: {hard: {"+name+": 4Gi}}}"), 201, "")
		f.want(f.newPod("p", "", `"limits":{"memory":"4Gi"}`), 201, "")
		report("", "4Gi", "4Gi")
		f.want(f.sendYAML("PATCH", pods+"/p/resize", fmt.Sprintf("spec: {resources: %s, containers: [{name: a, resources: %[1]s}]}", size("1Gi"))), 200, "")
		f.want(another(), 403, "exceeded quota")
		report("allocatedResources: {memory: 1Gi}, resources: {},", "1Gi", "4Gi")
		f.want(another(), 403, "exceeded quota")
		report("resources: "+size("1Gi")+",", "1Gi", "1Gi")
		f.want(another(), 201, "")
	}
}

// The limit needs a cgroup that spares the shim, and running containers cannot be put into one.
func TestFencedPodGetsNoLateCPULimit(t *testing.T) {
	t.Parallel()
	f := newFixture(t)
	for name, c := range map[string]struct {
		before, after string
		code          int
		want          string
	}{
		"first":   {"requests: {cpu: 1}", "limits: {cpu: 2}", 422, "first pod-level CPU limit"},
		"changed": {"limits: {cpu: 1}", "limits: {cpu: 2}", 200, `"limits":{"cpu":"2"}`},
		"memory":  {"requests: {cpu: 1}", "limits: {memory: 1Gi}", 200, `"limits":{"memory":"1Gi"}`},
	} {
		f.want(f.sendYAML("POST", pods, fmt.Sprintf(`{metadata: {name: %s, annotations: {shepherd.io/fence-after: 10s}},
  spec: {resources: {%s}, containers: [{name: a, image: i}]}}`, name, c.before)), 201, "")
		f.want(f.sendYAML("PATCH", pods+"/"+name+"/resize", "spec: {resources: {"+c.after+"}}"), c.code, c.want)
	}
}
