package agent

import (
	"testing"

	corev1 "k8s.io/api/core/v1"
	"sigs.k8s.io/yaml"
)

// The class in the status wins, so no change of the formula affects a pod that exists.
func TestQOSClassAndOOMScore(t *testing.T) {
	const equal = "{requests: {cpu: 1, memory: 1Gi}, limits: {cpu: 1, memory: 1Gi}}"
	const zeroRequest = "{requests: {cpu: 0, memory: 1Gi}, limits: {cpu: 1, memory: 1Gi}}"
	for _, c := range []struct {
		pod   string
		class corev1.PodQOSClass
		score int
	}{
		{"{spec: {containers: [{}]}}", corev1.PodQOSBestEffort, 1000},
		{"{spec: {containers: [{resources: " + equal + "}]}}", corev1.PodQOSGuaranteed, -997},
		{"{spec: {containers: [{resources: " + equal + "}], initContainers: [{}]}}", corev1.PodQOSBurstable, 900},
		{"{spec: {containers: [{resources: " + zeroRequest + "}]}}", corev1.PodQOSBurstable, 900},
		{"{spec: {containers: [{}], resources: " + equal + "}}", corev1.PodQOSGuaranteed, -997},
		{"{spec: {containers: [{resources: " + equal + "}], resources: {}}}", corev1.PodQOSGuaranteed, -997},
		{"{spec: {containers: [{resources: " + zeroRequest + "}]}, status: {qosClass: Guaranteed}}", corev1.PodQOSGuaranteed, -997},
	} {
		var pod corev1.Pod
		if err := yaml.UnmarshalStrict([]byte(c.pod), &pod); err != nil {
			t.Fatal(err)
		}
		class, score := qosClass(&pod), containerResources(&pod, &pod.Spec.Containers[0], 10<<30).OOMScoreAdj
		if class != c.class || score != c.score {
			t.Errorf("%s: %s with the OOM score %d, want %s with %d", c.pod, class, score, c.class, c.score)
		}
	}
}
