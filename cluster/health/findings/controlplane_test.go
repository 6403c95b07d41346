package findings

import (
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"

	"github.com/shepherd-project/shepherd/api/wire"
)

func TestMissingControlPlaneLabel(t *testing.T) {
	const label = wire.LabelControlPlane
	affinity := func(operator string) string {
		return "affinity: {nodeAffinity: {requiredDuringSchedulingIgnoredDuringExecution: {nodeSelectorTerms: [" +
			"{matchExpressions: [{key: node-role.kubernetes.io/master, operator: Exists}]}, " +
			"{matchExpressions: [{key: " + label + ", operator: " + operator + "}]}]}}}"
	}
	for _, c := range []struct{ spec, labels, want string }{
		{"nodeSelector: {" + label + ": ''}", "", "sheepctl label node a b --overwrite " + label + "="},
		{"nodeSelector: {" + label + ": 'true'}", label + ": ''", "sheepctl label node a b --overwrite " + label + "=true"},
		{affinity("Exists"), "", "sheepctl label node a b --overwrite " + label + "="},
		{affinity("Exists"), label + ": ''", ""},
		{affinity("Exists"), "node-role.kubernetes.io/master: ''", ""},
		{affinity("DoesNotExist"), "", ""},
		{affinity("In, values: ['; reboot']"), "", ""},
		{"nodeSelector: {" + label + ": '', gpu: big}", "", ""}, // the label would not help
		{"tolerations: [{key: " + label + "}]", "", ""},
	} {
		s := &State{Status: &wire.ClusterStatus{Members: []wire.Member{
			{Name: "a", Address: "192.0.2.1:9876"}, {Name: "second", Address: "192.0.2.2:9876"},
		}}}
		s.Nodes = decode[corev1.Node](t, "{metadata: {name: a, labels: {"+c.labels+"}}}",
			"{metadata: {name: b}, status: {addresses: [{type: InternalIP, address: 192.0.2.2}]}}", "{metadata: {name: worker}}")
		s.Controllers = decode[Controller](t, "{kind: DaemonSet, metadata: {namespace: ns, name: vip}, spec: {template: {spec: {"+c.spec+"}}}}")
		got := ""
		for _, f := range Judge(s).Findings {
			if f.Check == "unsupported" && f.Subject == "daemonset/ns/vip" {
				_, got, _ = strings.Cut(f.Remedy, ": ")
			}
		}
		if got != c.want {
			t.Errorf("%s, with the labels %q: the command is %q, want %q", c.spec, c.labels, got, c.want)
		}
	}
}
