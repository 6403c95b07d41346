package runfrom

import (
	"reflect"
	"strings"
	"testing"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	"sigs.k8s.io/yaml"

	"github.com/shepherd-project/shepherd/api/resource"
	"github.com/shepherd-project/shepherd/api/wire/podrun"
)

func decode[T any](t *testing.T, text string) *T {
	t.Helper()
	var value T
	if err := yaml.UnmarshalStrict([]byte(text), &value); err != nil {
		t.Fatal(err)
	}
	return &value
}

const web = `
metadata: {name: web, namespace: shop}
spec:
  selector: {matchLabels: {app: web}}
  template:
    metadata: {labels: {app: web}, annotations: {kubectl.kubernetes.io/default-container: app}}
    spec:
      serviceAccountName: web
      readinessGates: [{conditionType: gate}]
      topologySpreadConstraints: [{maxSkew: 1, topologyKey: zone, whenUnsatisfiable: DoNotSchedule}]
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
          - {labelSelector: {matchLabels: {app: web}}, topologyKey: host}
          - {labelSelector: {matchLabels: {app: stranger}}, topologyKey: host}
      initContainers:
      - {name: files, image: "shop:1"}
      - {name: tunnel, image: tunnel, restartPolicy: Always, startupProbe: {exec: {command: [up]}}, livenessProbe: {exec: {command: [up]}}}
      containers:
      - {name: nginx, image: nginx, ports: [{containerPort: 80, hostPort: 80}], startupProbe: {exec: {command: [up]}}}
      - name: app
        image: "shop:1"
        args: [serve]
        env: [{name: APP, valueFrom: {fieldRef: {fieldPath: "metadata.labels['app']"}}}, {name: MODE, value: a}]
        envFrom: [{secretRef: {name: login}}]
        readinessProbe: {exec: {command: [up]}}
        lifecycle: {postStart: {exec: {command: [warm]}}}
`

var migrate = Request{Name: "migrate", Image: "shop:2", Command: []string{"sh", "-c", "echo $$ $(MODE)"}, Env: []string{"MODE=b"}}

func podOf(t *testing.T, d *appsv1.Deployment, r Request) *corev1.Pod {
	t.Helper()
	pod, err := podFor(d, r)
	if err != nil {
		t.Fatal(err)
	}
	return pod
}

func TestPodIsNoReplica(t *testing.T) {
	d := decode[appsv1.Deployment](t, web)
	pod := podOf(t, d, migrate)
	want := decode[corev1.PodSpec](t, `
serviceAccountName: web
restartPolicy: Never
affinity:
  podAntiAffinity:
    requiredDuringSchedulingIgnoredDuringExecution: [{labelSelector: {matchLabels: {app: stranger}}, topologyKey: host}]
initContainers:
- {name: files, image: "shop:2"}
- {name: tunnel, image: tunnel, restartPolicy: Always, startupProbe: {exec: {command: [up]}}}
- {name: nginx, image: nginx, restartPolicy: Always, ports: [{containerPort: 80}]}
containers:
- name: app
  image: "shop:2"
  command: [sh, -c, "echo $$$$ $$(MODE)"]
  env: [{name: APP, value: web}, {name: MODE, value: b}]
  envFrom: [{secretRef: {name: login}}]
`)
	if !reflect.DeepEqual(&pod.Spec, want) {
		t.Errorf("got\n%v\nwant\n%v", &pod.Spec, want)
	}
	if pod.Labels["app"] != "" || podrun.PolicyLabels(pod)["app"] != "web" {
		t.Errorf("the labels are %v, and those for policies %v", pod.Labels, podrun.PolicyLabels(pod))
	}
	if !reflect.DeepEqual(d, decode[appsv1.Deployment](t, web)) {
		t.Error("the Deployment has changed")
	}
}

func TestOnlyTheSameWorkIsTheSameRun(t *testing.T) {
	d := decode[appsv1.Deployment](t, web)
	digest := podOf(t, d, migrate).Annotations[annotationDigest]
	d.Spec.Template.Annotations["restartedAt"] = "now"
	d.Spec.Template.Spec.Containers[1].Env[1].Value = "c"
	if podOf(t, d, migrate).Annotations[annotationDigest] != digest {
		t.Error("an edit of the Deployment makes it another run")
	}
	next := migrate
	next.Image = "shop:3"
	if podOf(t, d, next).Annotations[annotationDigest] == digest {
		t.Error("the next release would get the result of this one")
	}
}

func TestPodGoesWhereTheDataIs(t *testing.T) {
	for name, c := range map[string]struct {
		volume, node string
		ready        int32
		want         string
	}{
		"an only replica's path": {volume: "hostPath: {path: /srv}", node: "b", want: "key: metadata.name operator: In values: - b"},
		"the replicas' path":     {volume: "hostPath: {path: /srv}", ready: 2, want: "podAffinity: required"},
		"a claim":                {volume: "persistentVolumeClaim: {claimName: data}", ready: 2, want: "podAffinity: preferred"},
		"the time zone":          {volume: "hostPath: {path: /etc/localtime}", ready: 2, want: "{}"},
	} {
		d := decode[appsv1.Deployment](t, web)
		d.Spec.Template.Spec.Affinity, d.Status.ReadyReplicas = nil, c.ready
		d.Spec.Template.Spec.Volumes = []corev1.Volume{*decode[corev1.Volume](t, c.volume)}
		if c.node != "" {
			resource.DataNodes{resource.OnlyReplicaKey: c.node}.WriteTo(d)
		}
		text, err := yaml.Marshal(podOf(t, d, migrate).Spec.Affinity)
		if got := strings.Join(strings.Fields(string(text)), " "); err != nil || !strings.Contains(got, c.want) {
			t.Errorf("%s: the affinity is %s, %v; want %q", name, got, err, c.want)
		}
	}
}
