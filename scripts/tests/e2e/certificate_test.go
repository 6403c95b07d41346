package e2e

import (
	"context"
	"crypto/rand"
	"crypto/rsa"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/base64"
	"encoding/pem"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

const signingRequest = `apiVersion: certificates.k8s.io/v1
kind: CertificateSigningRequest
metadata: {name: ann}
spec:
  request: %s
  signerName: kubernetes.io/kube-apiserver-client
  expirationSeconds: 86400
  usages: [client auth]
`

// TestUserGetsACertificate does what Kubernetes' documentation tells administrators to do
// for a new user.
func TestUserGetsACertificate(t *testing.T) {
	c := sharedCluster(t)
	p := c.sheepctl(t)
	key, err := rsa.GenerateKey(rand.Reader, 2048)
	if err != nil {
		t.Fatal(err)
	}
	request, err := x509.CreateCertificateRequest(rand.Reader, &x509.CertificateRequest{Subject: pkix.Name{CommonName: "ann", Organization: []string{"gardeners"}}}, key)
	if err != nil {
		t.Fatal(err)
	}
	text := pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE REQUEST", Bytes: request})
	if out, code := p.try(t, fmt.Sprintf(signingRequest, base64.StdEncoding.EncodeToString(text)), "apply", "-f", "-"); code != 0 {
		t.Fatal(out)
	}
	p.afterwards(t, "delete", "certificatesigningrequest", "ann")
	p.run(t, "certificate", "approve", "ann")
	var certificate []byte
	c.await(t, 10*time.Second, "a certificate", func(ctx context.Context) error {
		r, err := c.client.CertificatesV1().CertificateSigningRequests().Get(ctx, "ann", metav1.GetOptions{})
		if certificate = r.Status.Certificate; err == nil && len(certificate) == 0 {
			err = errors.New("there is none yet")
		}
		return err
	})
	certFile, keyFile := filepath.Join(p.home, "ann.crt"), filepath.Join(p.home, "ann.key")
	keyText := pem.EncodeToMemory(&pem.Block{Type: "RSA PRIVATE KEY", Bytes: x509.MarshalPKCS1PrivateKey(key)})
	if err := errors.Join(os.WriteFile(certFile, certificate, 0o600), os.WriteFile(keyFile, keyText, 0o600)); err != nil {
		t.Fatal(err)
	}
	ann := []string{"--client-certificate", certFile, "--client-key", keyFile}
	if out := p.run(t, append(ann, "auth", "whoami")...); !strings.Contains(out, "ann") || !strings.Contains(out, "[gardeners system:authenticated]") {
		t.Errorf("she is\n%s", out)
	}
	if out, code := p.try(t, "", append(ann, "get", "secrets")...); code == 0 || !strings.Contains(out, `User "ann" cannot list resource "secrets"`) {
		t.Errorf("nobody gave her a right, and she got\n%s", out)
	}
}
