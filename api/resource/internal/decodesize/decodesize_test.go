package decodesize

import (
	"encoding/json"
	"errors"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	apiresource "k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

// ordinaryPod returns a pod with that many typical containers.
func ordinaryPod(containers int) *corev1.Pod {
	pod := &corev1.Pod{ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: "a", Labels: map[string]string{"a": "b"}}}
	for range containers {
		limits := corev1.ResourceList{corev1.ResourceCPU: apiresource.MustParse("1500m"), corev1.ResourceMemory: apiresource.MustParse("1.5Gi"), "x/y": apiresource.MustParse("3e6")}
		pod.Spec.Containers = append(pod.Spec.Containers, corev1.Container{
			Name: "c", Image: "i:1", Env: []corev1.EnvVar{{Name: "A", Value: `1e99999 "quoted\"`}},
			Resources: corev1.ResourceRequirements{Limits: limits, Requests: limits},
		})
	}
	return pod
}

func TestOrdinaryObjectsAreLightEnough(t *testing.T) {
	for _, obj := range []any{
		ordinaryPod(5000),
		&corev1.ConfigMap{Data: map[string]string{"a": strings.Repeat("\"\\\n", 1<<18)}},
		&corev1.Secret{Data: map[string][]byte{"release": make([]byte, 2<<20)}},
	} {
		text, err := json.Marshal(obj)
		if err != nil {
			t.Fatal(err)
		}
		if err := CheckJSON(text, obj); err != nil {
			t.Errorf("%T of %d bytes: %v", obj, len(text), err)
		}
		data, err := obj.(interface{ Marshal() ([]byte, error) }).Marshal()
		if err != nil {
			t.Fatal(err)
		}
		if err := CheckProtobuf(data, obj); err != nil {
			t.Errorf("%T of %d bytes in protobuf: %v", obj, len(data), err)
		}
	}
}

// FuzzWeighJSON checks that the scanner reads all valid JSON to its end, unless it exceeds a limit.
func FuzzWeighJSON(f *testing.F) {
	for _, text := range []string{
		`{}`, ` [ ] `, `"a\\\"b"`, `-1e5`, `null`, `{"spec":{"containers":[{"name":"c","resources":{"limits":{"cpu":1}}},null]}}`,
		`{"a" : [1 , {"b":"}]"} ], "c":{"":""}}`, `{"metadata":{"labels":{"\u0061":"b"}}}`, `[`, `{"a"}`, `{"a":}`,
	} {
		f.Add([]byte(text))
	}
	f.Fuzz(func(t *testing.T, data []byte) {
		for _, obj := range []any{nil, &corev1.Pod{}} {
			if err := CheckJSON(data, obj); err != nil && !errors.Is(err, ErrTooLarge) && !errors.Is(err, errTime) {
				t.Errorf("%q: %v", data, err)
			}
		}
	})
}

func BenchmarkWeigh(b *testing.B) {
	pod := ordinaryPod(2)
	text, err := json.Marshal(pod)
	if err != nil {
		b.Fatal(err)
	}
	b.Run("weigh", func(b *testing.B) {
		for b.Loop() {
			if err := CheckJSON(text, pod); err != nil {
				b.Fatal(err)
			}
		}
	})
	b.Run("decode", func(b *testing.B) {
		for b.Loop() {
			if err := json.Unmarshal(text, &corev1.Pod{}); err != nil {
				b.Fatal(err)
			}
		}
	})
}
