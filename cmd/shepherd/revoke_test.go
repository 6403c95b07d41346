package main

import (
	"fmt"
	"io"
	"net/http"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
)

// TestDeletedNodeIsRevoked removes a Node by each route, while its agent watches on all servers.
func TestDeletedNodeIsRevoked(t *testing.T) {
	a, b, c := calmServers(t)
	ctx, nodes := t.Context(), b.clientset(t).CoreV1().Nodes()
	patch := func(name, metadata string) error {
		_, err := nodes.Patch(ctx, name, types.MergePatchType, []byte(`{"metadata":`+metadata+`}`), metav1.PatchOptions{})
		return err
	}
	routes := map[string]func(name string) error{
		"delete": func(name string) error { return nodes.Delete(ctx, name, metav1.DeleteOptions{}) },
		"collection": func(name string) error {
			return nodes.DeleteCollection(ctx, metav1.DeleteOptions{}, metav1.ListOptions{FieldSelector: "metadata.name=" + name})
		},
		"finalizer": func(name string) error {
			if err := patch(name, `{"finalizers":["example.com/hold"]}`); err != nil {
				return err
			}
			if err := nodes.Delete(ctx, name, metav1.DeleteOptions{}); err != nil {
				return err
			}
			return patch(name, `{"finalizers":null}`)
		},
		"garbage": func(name string) error {
			return patch(name, `{"ownerReferences":[{"apiVersion":"v1","kind":"Namespace","name":"gone","uid":"1"}]}`)
		},
	}
	watch := func(client *http.Client, s *testServer, want int) io.ReadCloser {
		t.Helper()
		resp, err := client.Get("https://" + s.address + "/api/v1/services?watch=true")
		if err != nil || resp.StatusCode != want {
			t.Fatalf("watch on %s: %v, %v; want %d", s.name, resp, err, want)
		}
		t.Cleanup(func() { resp.Body.Close() })
		return resp.Body
	}
	bystander := a.agentClient("bystander")
	for name, remove := range routes {
		if _, err := nodes.Create(ctx, &corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: name}}, metav1.CreateOptions{}); err != nil {
			t.Fatal(err)
		}
		agent, ended := a.agentClient(name), make(chan error, 3)
		for _, s := range []*testServer{a, b, c} {
			body := watch(agent, s, http.StatusOK)
			go func() {
				_, err := io.Copy(io.Discard, body)
				ended <- err
			}()
		}
		if err := remove(name); err != nil {
			t.Fatalf("%s: %v", name, err)
		}
		eventually(t, 20*time.Second, name, func() error {
			if len(ended) < cap(ended) {
				return fmt.Errorf("%d watches have ended", len(ended))
			}
			return nil
		})
		for _, s := range []*testServer{a, b, c} {
			watch(agent, s, http.StatusUnauthorized)
			watch(bystander, s, http.StatusOK)
		}
	}
	c.kill()
	c.run(t).awaitReady()
	watch(a.agentClient("delete"), c, http.StatusUnauthorized)
}
