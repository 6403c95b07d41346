package resource

import (
	"strings"
	"testing"

	appsv1 "k8s.io/api/apps/v1"
	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"sigs.k8s.io/yaml"

	"github.com/shepherd-project/shepherd/api/wire/nodefeature"
)

func TestRecentPodFields(t *testing.T) {
	volume := func(source string) string { return "volumes: [{name: v, " + source + "}], " }
	mount := func(options string) string {
		return "volumeMounts: [{name: v, mountPath: /v, bindMountOptions: [" + options + "]}]"
	}
	const label = "{path: a, fieldRef: {fieldPath: metadata.name}, user: 5}"
	projected := func(source string) string { return volume("projected: {sources: [{" + source + "}]}") }
	for _, test := range []struct {
		pod, container string
		want           string // a part of the error
		needs          string // a feature that the last release lacks
	}{
		{pod: volume("emptyDir: {mode: 01777}"), needs: nodefeature.EmptyDirMode},
		{pod: volume("emptyDir: {mode: 0}"), needs: nodefeature.EmptyDirMode},
		{pod: volume("emptyDir: {mode: 02000}"), want: "between 0 and 01777"},
		{pod: volume("emptyDir: {mode: -1}"), want: "between 0 and 01777"},
		{pod: volume("secret: {secretName: s, defaultUser: 0}"), needs: nodefeature.FileOwners},
		{pod: volume("secret: {secretName: s, defaultUser: -1}"), want: "secret.defaultUser: Invalid"},
		{pod: volume("configMap: {name: c, items: [{key: a, path: a, user: 5}]}"), needs: nodefeature.FileOwners},
		{pod: volume("configMap: {name: c, items: [{key: a, path: a, user: 4294967296}]}"), want: "items[0].user: Invalid"},
		{pod: volume("downwardAPI: {items: [" + label + "]}"), needs: nodefeature.FileOwners},
		{pod: volume("projected: {defaultUser: 5}"), needs: nodefeature.FileOwners},
		{pod: projected("downwardAPI: {items: [" + label + "]}"), needs: nodefeature.FileOwners},
		{pod: projected("secret: {name: s, items: [{key: a, path: a, user: 5}]}"), needs: nodefeature.FileOwners},
		{pod: projected("serviceAccountToken: {path: t, user: 5}"), needs: nodefeature.FileOwners},
		{pod: projected("serviceAccountToken: {path: t, user: -5}"), want: "serviceAccountToken.user: Invalid"},
		{pod: volume("emptyDir: {}"), container: mount("noexec, nodev, nosuid"), needs: nodefeature.BindMountOptions},
		{pod: volume("emptyDir: {}"), container: mount("")},
		{pod: volume("emptyDir: {}"), container: mount("ro"), want: "Unsupported value"},
		{pod: volume("emptyDir: {}"), container: mount("nodev, nodev"), want: "Duplicate"},
		{pod: volume("image: {reference: i}"), container: mount("nodev"), want: "may not be used with image volumes"},
		{
			container: "restartPolicy: Never, restartPolicyRules: [{action: RestartAllContainers, exitCodes: {operator: In, values: [1]}}]",
			needs:     nodefeature.RestartAll,
		},
		{container: "hostCgroupNamespace: false", needs: nodefeature.CgroupNamespaces},
		{container: "hostCgroupNamespace: true", want: "is not supported"},
		{pod: "podNetwork: Default, "},
		{pod: "podNetwork: Isolated, ", want: "are not supported"},
		{pod: "podNetwork: default, ", want: "Unsupported value"},
		{pod: "podNetwork: Default, hostNetwork: true, ", want: "when hostNetwork is true"},
		{container: "securityContext: {cgroupOptions: {mountMode: ReadOnly}, windowsOptions: {hostProcess: false}}"},
		{container: "securityContext: {cgroupOptions: {mountMode: ReadOnly}, privileged: true}", want: "may not be ReadOnly"},
		{container: "securityContext: {cgroupOptions: {mountMode: ReadWrite}}", want: "are not supported"},
		{container: "securityContext: {seccompProfile: {type: OCI}}", want: "are not supported"},
		{pod: "tolerations: [{key: a, operator: Gt, value: '5'}], ", want: "are not supported"},
	} {
		name := test.pod + test.container
		manifest := "{metadata: {name: p, namespace: ns}, spec: {" + test.pod + "containers: [{name: c, image: i, " + test.container + "}]}}"
		pod := &corev1.Pod{}
		if err := yaml.UnmarshalStrict([]byte(manifest), pod); err != nil {
			t.Fatal(err)
		}
		podKind.Default(pod)
		errs := podKind.Validate(pod)
		expect(t, name, errs, test.want)
		if len(errs) > 1 {
			t.Errorf("%s: more than one error: %v", name, errs)
		}
		if test.want != "" {
			continue
		}
		// Neither a server nor an agent of the last release may get such a field.
		var needs []string
		for _, need := range nodefeature.Needs(&pod.Spec) {
			needs = append(needs, need.Feature)
		}
		if recent := podKind.RecentFields(pod); strings.Join(needs, " ") != test.needs || len(recent) != len(needs) {
			t.Errorf("%s: needs %q and has the recent fields %q, want %q", name, needs, recent, test.needs)
		}
	}
}

func TestRecentWorkloadFields(t *testing.T) {
	const set = "selector: {matchLabels: {a: b}}, template: {metadata: {labels: {a: b}}, spec: {containers: [{name: c, image: i}]}}, "
	const job = "template: {spec: {restartPolicy: Never, containers: [{name: c, image: i}]}}, "
	rule := func(name string) string {
		return "{name: " + name + ", action: FailJob, onExitCodes: {operator: In, values: [1]}},"
	}
	for _, test := range []struct {
		obj        object
		spec, want string
	}{
		{&appsv1.StatefulSet{}, set + "updateStrategy: {type: Recreate}", ""},
		{&appsv1.StatefulSet{}, set + "updateStrategy: {type: Recreate, rollingUpdate: {partition: 1}}", "only allowed for"},
		{&appsv1.Deployment{}, set + "scheduling: {schedulingPolicy: {basic: {}}}", ""},
		{&appsv1.Deployment{}, set + "scheduling: {schedulingPolicy: {gang: {}}}", "are not supported"},
		{&batchv1.Job{}, job + "scheduling: {schedulingPolicy: {basic: {}}}", ""},
		{&batchv1.Job{}, job + "podFailurePolicy: {rules: [" + rule("a") + rule("b") + "]}", ""},
		{&batchv1.Job{}, job + "podFailurePolicy: {rules: [" + rule("a") + rule("a") + "]}", "name: Duplicate"},
		{&batchv1.Job{}, job + "podFailurePolicy: {rules: [" + rule("A") + "]}", "name: Invalid"},
	} {
		if err := yaml.UnmarshalStrict([]byte("{metadata: {name: a, namespace: ns, uid: u}, spec: {"+test.spec+"}}"), test.obj); err != nil {
			t.Fatal(err)
		}
		kind := ForObject(test.obj)
		kind.Default(test.obj)
		kind.PrepareForCreate(test.obj)
		expect(t, test.spec, kind.Validate(test.obj), test.want)
	}
}

func TestTopologyLabels(t *testing.T) {
	const zone, region = corev1.LabelTopologyZone, corev1.LabelTopologyRegion
	node := &corev1.Node{ObjectMeta: metav1.ObjectMeta{Labels: map[string]string{zone: "a", region: "r", "rack": "1"}}}
	for controlled, want := range map[bool]string{false: "a", true: "own"} {
		pod := &corev1.Pod{ObjectMeta: metav1.ObjectMeta{
			Labels: map[string]string{zone: "own"}, OwnerReferences: []metav1.OwnerReference{{Controller: &controlled}},
		}}
		CopyTopologyLabels(pod, node)
		if len(pod.Labels) != 2 || pod.Labels[zone] != want || pod.Labels[region] != "r" {
			t.Errorf("with a controller: %t: the labels are %v", controlled, pod.Labels)
		}
	}
}
