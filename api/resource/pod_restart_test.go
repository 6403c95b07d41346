package resource

import (
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	"sigs.k8s.io/yaml"
)

func TestRestartRulesAndFileKeyRefs(t *testing.T) {
	const rule = "{action: Restart, exitCodes: {operator: In, values: [1,]}},"
	rules := func(list string) string { return "restartPolicy: Never, restartPolicyRules: [" + list + "]" }
	changed := func(from, to string) string { return rules(strings.Replace(rule, from, to, 1)) }
	file := func(ref string) string { return "env: [{name: A, valueFrom: {fileKeyRef: {" + ref + "}}}]" }
	for _, test := range []struct{ fields, want string }{
		{rules(strings.Repeat(rule, 20)), ""},
		{rules(strings.Repeat(rule, 21)), "restartPolicyRules: Too many"},
		{"restartPolicyRules: [" + rule + "]", "restartPolicy: Required"},
		{rules("{action: Restart}"), "exitCodes: Required"},
		{changed("Restart", "RestartAllContainers"), ""},
		{changed("Restart", "Reboot"), "action: Unsupported"},
		{changed("In", "Near"), "operator: Unsupported"},
		{changed("1,", strings.Repeat("1,", 256)), "values: Too many"},
		{file("volumeName: empty, path: a, key: K"), ""},
		{file("volumeName: host, path: a, key: K"), "must name an emptyDir"},
		{file("volumeName: none, path: a, key: K"), "volumeName: Not found"},
		{file("volumeName: empty, path: /../a, key: K"), "must not contain '..'"},
		{file("volumeName: empty, path: a, key: K=V"), "key: Invalid"},
	} {
		manifest := "{metadata: {name: p, namespace: ns}, spec: {" +
			"volumes: [{name: empty}, {name: host, hostPath: {path: /a}}], " +
			"containers: [{name: c, image: i, " + test.fields + "}]}}"
		pod := &corev1.Pod{}
		if err := yaml.UnmarshalStrict([]byte(manifest), pod); err != nil {
			t.Fatal(err)
		}
		podKind.Default(pod)
		expect(t, test.fields, podKind.Validate(pod), test.want)
	}
}
