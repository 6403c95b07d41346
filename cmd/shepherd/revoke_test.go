package main

import (
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/shepherd-project/shepherd/cluster/pki"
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

// TestStandaloneRevokesDeletedNodes expels a worker from a standalone server, and then deletes the
// server's own Node. Its agent reads the token from the data directory, so it returns with a new key.
func TestStandaloneRevokesDeletedNodes(t *testing.T) {
	l, ctl := newLab(t), sheepctl(t)
	solo := l.agent("solo")
	s := &testServer{name: "solo", dir: solo.dir, address: solo.machine.IP + ":9876", desk: l.desk}
	s.process = solo.run(t, "--mode=standalone", "--name=solo", "--advertise", s.address).process
	s.awaitReady()
	token := filepath.Join(t.TempDir(), "token")
	text, err := os.ReadFile(s.token(pki.RoleAgent))
	check(t, err)
	check(t, os.WriteFile(token, text, 0o600))
	worker := l.agent("worker").run(t, "--mode=agent", "--join", s.address, "--token-file", token)
	nodes := s.clientset(t).CoreV1().Nodes()
	registered := func(name string) {
		t.Helper()
		eventually(t, 20*time.Second, name, func() error { _, err := nodes.Get(t.Context(), name, metav1.GetOptions{}); return err })
	}
	registered("solo")
	registered("worker")
	if out, ok := ctl(s, "cluster", "rotate-token"); !ok {
		t.Fatal(out)
	}
	ca, err := pki.LoadCA(filepath.Join(s.dir, "pki"))
	check(t, err)
	for name, agent := range map[string]*testAgent{"worker": worker, "solo": solo} {
		copied, err := agent.certificate()
		check(t, err)
		client := &http.Client{Transport: &http.Transport{TLSClientConfig: pki.NewVerifier(ca, time.Now).ClientConfig(copied), DialContext: s.dial()}}
		watch := func(want int) io.ReadCloser {
			resp, err := client.Get("https://" + s.address + "/api/v1/services?watch=true")
			if err != nil || resp.StatusCode != want {
				t.Fatalf("a watch with the key of %s: %v, %v; want %d", name, resp, err, want)
			}
			return resp.Body
		}
		open, ended := watch(http.StatusOK), make(chan error, 1)
		go func() { _, err := io.Copy(io.Discard, open); ended <- errors.Join(err, open.Close()) }()
		if out, ok := ctl(s, "delete", "node", name); !ok {
			t.Fatal(out)
		}
		eventually(t, 20*time.Second, name, func() error {
			if len(ended) == 0 {
				return errors.New("its watch is still open")
			}
			return nil
		})
		if agent == solo {
			registered(name)
		} else {
			agent.awaitLog("cannot join again")
		}
		check(t, watch(http.StatusUnauthorized).Close())
	}
	if _, err := nodes.Get(t.Context(), "worker", metav1.GetOptions{}); !apierrors.IsNotFound(err) {
		t.Errorf("the expelled worker's Node: %v", err)
	}
}
