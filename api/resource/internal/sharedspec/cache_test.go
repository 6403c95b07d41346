package sharedspec

import (
	"fmt"
	"reflect"
	"slices"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
)

func encodedPod(t testing.TB, node, image, account string) []byte {
	t.Helper()
	pod := &corev1.Pod{Status: corev1.PodStatus{Phase: corev1.PodRunning}}
	pod.Name = "web-on-" + node
	pod.Spec.Containers = []corev1.Container{{Name: "web", Image: image}} // precedes the node name
	pod.Spec.NodeName = node
	pod.Spec.ImagePullSecrets = []corev1.LocalObjectReference{{Name: account}} // follows the node name
	message, err := pod.Marshal()
	if err != nil {
		t.Fatal(err)
	}
	return message
}

// decodeAndCompare fails unless the cache and the generated decoder agree.
func decodeAndCompare(t *testing.T, c *Cache, message []byte) *corev1.Pod {
	t.Helper()
	var got, want corev1.Pod
	gotErr := c.Unmarshal(message, &got)
	wantErr := want.Unmarshal(message)
	if (gotErr == nil) != (wantErr == nil) {
		t.Fatalf("got the error %v, want %v", gotErr, wantErr)
	}
	if wantErr == nil && !reflect.DeepEqual(&got, &want) {
		t.Fatalf("got %v, want %v", &got, &want)
	}
	return &got
}

func TestReplicasShareASpecUnlessItIsLarge(t *testing.T) {
	for image, want := range map[string]bool{"web:1": true, strings.Repeat("x", maxSpecBytes): false} {
		var c Cache
		pending := decodeAndCompare(t, &c, encodedPod(t, "", image, "shop"))
		bound := decodeAndCompare(t, &c, encodedPod(t, "w1", image, "shop"))
		if shared := &pending.Spec.Containers[0] == &bound.Spec.Containers[0]; shared != want {
			t.Errorf("with an image name of %d bytes, shared is %t", len(image), shared)
		}
		if pending.Spec.NodeName != "" {
			t.Errorf("the first pod has got the node %s", pending.Spec.NodeName)
		}
	}
}

func TestSpecsInOneSlotStayApart(t *testing.T) {
	var c Cache
	for i := range 2 * cacheSlots {
		decodeAndCompare(t, &c, encodedPod(t, "w1", fmt.Sprint("web:", i), "shop"))
	}
	for i := range 2 * cacheSlots {
		decodeAndCompare(t, &c, encodedPod(t, "w1", "web:1", fmt.Sprint("shop", i)))
	}
}

func FuzzUnmarshal(f *testing.F) {
	first := encodedPod(f, "w1", "web:1", "shop")
	f.Add(first)
	f.Add(first[:len(first)/2])
	f.Add(slices.Concat(first, encodedPod(f, "w2", "web:2", "blog"))) // protobuf merges the two
	f.Fuzz(func(t *testing.T, message []byte) {
		var c Cache
		for range 2 {
			decodeAndCompare(t, &c, first)
			decodeAndCompare(t, &c, message)
		}
	})
}
