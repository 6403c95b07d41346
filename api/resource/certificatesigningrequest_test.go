package resource

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"testing"

	certificatesv1 "k8s.io/api/certificates/v1"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/utils/ptr"
)

// signingRequest returns a PEM request for a new key.
func signingRequest(t testing.TB, subject pkix.Name) []byte {
	t.Helper()
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		t.Fatal(err)
	}
	der, err := x509.CreateCertificateRequest(rand.Reader, &x509.CertificateRequest{Subject: subject}, key)
	if err != nil {
		t.Fatal(err)
	}
	return pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE REQUEST", Bytes: der})
}

func TestValidateCertificateRequests(t *testing.T) {
	ours := certificatesv1.KubeAPIServerClientSignerName
	client := certificatesv1.UsageClientAuth
	for name, c := range map[string]struct {
		signer  string
		subject pkix.Name
		usages  []certificatesv1.KeyUsage
		seconds int32
		want    string
	}{
		"a user":               {ours, pkix.Name{CommonName: "Ann Lee", Organization: []string{"team a"}}, []certificatesv1.KeyUsage{client, certificatesv1.UsageDigitalSignature}, 600, ""},
		"somebody else signs":  {"example.com/any", pkix.Name{Organization: []string{"system:masters"}}, []certificatesv1.KeyUsage{certificatesv1.UsageCertSign}, 600, ""},
		"no name":              {ours, pkix.Name{Organization: []string{"a"}}, []certificatesv1.KeyUsage{client}, 600, "has no common name"},
		"administrators":       {ours, pkix.Name{CommonName: "ann", Organization: []string{"a", "system:masters"}}, []certificatesv1.KeyUsage{client}, 600, `"system:masters" is a reserved user or group name`},
		"a node":               {ours, pkix.Name{CommonName: "system:node:w1"}, []certificatesv1.KeyUsage{client}, 600, "a reserved user or group name"},
		"a server":             {ours, pkix.Name{CommonName: "shepherd:server:a"}, []certificatesv1.KeyUsage{client}, 600, "a reserved user or group name"},
		"a server of the user": {ours, pkix.Name{CommonName: "ann"}, []certificatesv1.KeyUsage{client, certificatesv1.UsageServerAuth}, 600, `cannot have the usage "server auth"`},
		"for no client":        {ours, pkix.Name{CommonName: "ann"}, []certificatesv1.KeyUsage{certificatesv1.UsageDigitalSignature}, 600, `needs the usage "client auth"`},
		"no usage":             {ours, pkix.Name{CommonName: "ann"}, nil, 600, "spec.usages: Required value"},
		"unknown usage":        {ours, pkix.Name{CommonName: "ann"}, []certificatesv1.KeyUsage{"fun"}, 600, `spec.usages[0]: Unsupported value: "fun"`},
		"a usage twice":        {ours, pkix.Name{CommonName: "ann"}, []certificatesv1.KeyUsage{client, client}, 600, "spec.usages[1]: Duplicate value"},
		"too short":            {ours, pkix.Name{CommonName: "ann"}, []certificatesv1.KeyUsage{client}, 599, "spec.expirationSeconds: Invalid value: 599"},
		"no signer":            {"example", pkix.Name{CommonName: "ann"}, []certificatesv1.KeyUsage{client}, 600, "spec.signerName: Invalid value"},
	} {
		r := samples(t)["certificatesigningrequests"].(*certificatesv1.CertificateSigningRequest)
		r.Spec = certificatesv1.CertificateSigningRequestSpec{Request: signingRequest(t, c.subject), SignerName: c.signer, Usages: c.usages, ExpirationSeconds: &c.seconds}
		expect(t, name, certificateRequestKind.Validate(r), c.want)
	}
	r := samples(t)["certificatesigningrequests"].(*certificatesv1.CertificateSigningRequest)
	block, _ := pem.Decode(r.Spec.Request)
	block.Bytes[len(block.Bytes)-1]++
	for name, text := range map[string][]byte{
		"nothing": nil, "no PEM": []byte("ann"), "another key's": pem.EncodeToMemory(block), "too long": append(r.Spec.Request, make([]byte, maxSigningRequest)...),
	} {
		r.Spec.Request = text
		expect(t, name, certificateRequestKind.Validate(r), "spec.request: Invalid value")
	}
}

func TestWhoWritesWhatOfACertificateRequest(t *testing.T) {
	type conditions = []certificatesv1.CertificateSigningRequestCondition
	approved := certificatesv1.CertificateSigningRequestCondition{Type: certificatesv1.CertificateApproved, Status: corev1.ConditionTrue}
	denied := certificatesv1.CertificateSigningRequestCondition{Type: certificatesv1.CertificateDenied, Status: corev1.ConditionTrue}
	failed := certificatesv1.CertificateSigningRequestCondition{Type: certificatesv1.CertificateFailed, Status: corev1.ConditionTrue}
	doubtful := certificatesv1.CertificateSigningRequestCondition{Type: certificatesv1.CertificateApproved, Status: corev1.ConditionFalse}
	for name, c := range map[string]struct {
		before, after        conditions
		approver, signer     string
		certificate, replace string
	}{
		"approves":             {nil, conditions{approved}, "", `"Approved" is added through the subresource approval`, "", ""},
		"fails":                {conditions{approved}, conditions{approved, failed}, "", "", "", ""},
		"takes back":           {conditions{approved}, nil, `may not remove a condition of type "Approved"`, `may not remove a condition of type "Approved"`, "", ""},
		"denies what was not":  {conditions{approved}, conditions{approved, denied}, "mutually exclusive", "mutually exclusive", "", ""},
		"half approves":        {nil, conditions{doubtful}, "status.conditions[0].status: Unsupported value", "status.conditions[0].status: Unsupported value", "", ""},
		"says it twice":        {nil, conditions{failed, failed}, "status.conditions[1].type: Duplicate value", "status.conditions[1].type: Duplicate value", "", ""},
		"no certificate":       {conditions{approved}, conditions{approved}, "", "status.certificate: Invalid value", "", "text"},
		"replaces certificate": {conditions{approved}, conditions{approved}, "", "may not modify existing certificate content", "one", "text"},
	} {
		old := samples(t)["certificatesigningrequests"].(*certificatesv1.CertificateSigningRequest)
		old.Status = certificatesv1.CertificateSigningRequestStatus{Conditions: c.before, Certificate: []byte(c.certificate)}
		old.ResourceVersion = "7"
		sent := old.DeepCopy()
		sent.Spec.SignerName, sent.Spec.ExpirationSeconds = "example.com/other", ptr.To[int32](1)
		sent.Status = certificatesv1.CertificateSigningRequestStatus{Conditions: c.after, Certificate: []byte(c.replace)}

		byApprover := sent.DeepCopy()
		expect(t, name+" as approver", PrepareForApproval(byApprover, old), c.approver)
		if byApprover.Spec.SignerName != old.Spec.SignerName || string(byApprover.Status.Certificate) != c.certificate {
			t.Errorf("%s: an approver changed more than conditions", name)
		}
		bySigner := sent.DeepCopy()
		certificateRequestKind.PrepareForStatusUpdate(bySigner, old)
		expect(t, name+" as signer", certificateRequestKind.ValidateStatusUpdate(bySigner, old), c.signer)
		byOthers := sent.DeepCopy()
		certificateRequestKind.PrepareForUpdate(byOthers, old)
		if byOthers.Spec.SignerName != old.Spec.SignerName || len(byOthers.Status.Conditions) != len(c.before) {
			t.Errorf("%s: a request was changed after it was made", name)
		}
	}
}
