package description

import (
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

// TestDescriptionOfAnEarlierRelease reads every field that v0.6.0 stores, and writes it back unchanged.
func TestDescriptionOfAnEarlierRelease(t *testing.T) {
	const stored = `{"revision":3,"by":"admin","at":"2027-01-01T10:00:00Z","sshUser":"root","machines":[` +
		`{"ssh":"a:2222","services":{"agent":{"name":"a","settings":{"max-pods":["50"]},"declared":["max-pods"]},` +
		`"server":{"name":"a","unread":true}}}],` +
		`"sections":{"agent":{"max-pods":["50"]}},"backups":{"v0.5.0":{"path":"/before.backup","by":"admin"}}}`
	d, err := From([]corev1.Secret{{
		ObjectMeta: metav1.ObjectMeta{Namespace: "kube-system", Name: "shepherd-cluster"},
		Data:       map[string][]byte{"description": []byte(stored)},
	}})
	if err != nil || d == nil {
		t.Fatalf("it was read as %v: %v", d, err)
	}
	secret, err := d.Secret()
	if err != nil {
		t.Fatal(err)
	}
	if got := string(secret.Data["description"]); got != stored {
		t.Errorf("it was written back as\n%s\nwant\n%s", got, stored)
	}
}
