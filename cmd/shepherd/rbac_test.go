package main

import (
	"io"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/shepherd-project/shepherd/cluster/backup"
)

// as asks as somebody whom the administrator impersonates.
func (s *testServer) as(user, method, path, body string) (int, string, error) {
	req, err := http.NewRequest(method, "https://"+s.address+path, strings.NewReader(body))
	if err != nil {
		return 0, "", err
	}
	req.Header.Set("Content-Type", "application/json")
	req.Header.Set("Impersonate-User", user)
	res, err := s.client().Do(req)
	if err != nil {
		return 0, "", err
	}
	defer res.Body.Close()
	text, err := io.ReadAll(res.Body)
	return res.StatusCode, string(text), err
}

// A new cluster has the roles that charts bind to, users have what is bound to them, and
// the audit log tells who did what.
func TestRightsAndAuditLog(t *testing.T) {
	log := filepath.Join(t.TempDir(), "audit.log")
	s := newServer(t, "a").run(t, "--bootstrap", "--audit-log", log)
	s.awaitReady()
	const bindings = "/apis/rbac.authorization.k8s.io/v1/namespaces/default/rolebindings"
	binding := `{"metadata":{"name":"ann"},"roleRef":{"kind":"ClusterRole","name":"edit"},"subjects":[{"kind":"User","name":"ann"}]}`
	eventually(t, 20*time.Second, "ann may not edit", func() error {
		res, err := s.client().Post("https://"+s.address+bindings, "application/json", strings.NewReader(binding))
		if err != nil {
			return err
		}
		res.Body.Close()
		code, text, err := s.as("ann", "POST", "/api/v1/namespaces/default/configmaps", `{"metadata":{"generateName":"by-ann-"}}`)
		if err == nil && code != http.StatusCreated {
			err = &unexpected{text}
		}
		return err
	})
	if code, text, err := s.as("ann", "GET", "/api/v1/namespaces/kube-system/configmaps", ""); err != nil || code != http.StatusForbidden {
		t.Errorf("ann in another namespace: %d %s %v", code, text, err)
	}
	if code, _, err := s.get(backup.Path); err != nil || code != http.StatusOK {
		t.Errorf("backup: %d %v", code, err)
	}
	s.signal(syscall.SIGTERM)
	if code := s.wait(20 * time.Second); code != 0 {
		t.Errorf("exit %d: %s", code, s.out)
	}
	text, err := os.ReadFile(log)
	if err != nil {
		t.Fatal(err)
	}
	for _, want := range []string{`"impersonatedUser":{"username":"ann"`, `"resource":"configmaps","namespace":"default","name":"by-ann-`, `"code":403`, `"requestURI":"` + backup.Path + `","verb":"get","user":{"username":"shepherd-admin"`} {
		if !strings.Contains(string(text), want) {
			t.Errorf("the audit log lacks %s:\n%s", want, text)
		}
	}
}
