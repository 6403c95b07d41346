package main

import (
	"fmt"
	"sync"
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
)

// TestConcurrentPatchesDoNotConflict has 32 clients write their own keys of one object, through all servers.
func TestConcurrentPatchesDoNotConflict(t *testing.T) {
	const clients, rounds = 32, 12
	a, b, c := calmServers(t)
	maps := a.clientset(t).CoreV1().ConfigMaps("default")
	if _, err := maps.Create(t.Context(), &corev1.ConfigMap{ObjectMeta: metav1.ObjectMeta{Name: "hot"}, Data: map[string]string{"a": "b"}}, metav1.CreateOptions{}); err != nil {
		t.Fatal(err)
	}
	patches := []struct {
		kind   types.PatchType
		format string
	}{
		{types.MergePatchType, `{"data":{"%s":"%d"}}`},
		{types.StrategicMergePatchType, `{"data":{"%s":"%d"}}`},
		{types.JSONPatchType, `[{"op":"add","path":"/data/%s","value":"%d"}]`},
		{types.ApplyPatchType, `{"apiVersion":"v1","kind":"ConfigMap","metadata":{"name":"hot"},"data":{"%s":"%d"}}`},
	}
	var all sync.WaitGroup
	for i := range clients {
		own, key, patch := []*testServer{a, b, c}[i%3].clientset(t).CoreV1().ConfigMaps("default"), fmt.Sprint("k", i), patches[i%len(patches)]
		all.Go(func() {
			for n := 1; n <= rounds; n++ {
				if _, err := own.Patch(t.Context(), "hot", patch.kind, fmt.Appendf(nil, patch.format, key, n), metav1.PatchOptions{FieldManager: key}); err != nil {
					t.Errorf("%s of %s: %v", patch.kind, key, err)
				}
			}
		})
	}
	all.Wait()
	got, err := maps.Get(t.Context(), "hot", metav1.GetOptions{})
	if err != nil {
		t.Fatal(err)
	}
	for i := range clients {
		if value := got.Data[fmt.Sprint("k", i)]; value != fmt.Sprint(rounds) {
			t.Errorf("client %d's key is %q", i, value)
		}
	}
}
