package resource

import (
	"bytes"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"fmt"
	"slices"
	"time"

	certificatesv1 "k8s.io/api/certificates/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/fields"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/util/duration"
	"k8s.io/apimachinery/pkg/util/validation"
	"k8s.io/apimachinery/pkg/util/validation/field"

	"github.com/shepherd-project/shepherd/api/resource/internal/table"
	"github.com/shepherd-project/shepherd/api/resource/internal/validate"
)

var certificateRequestDoc = certificatesv1.CertificateSigningRequestSpec{}.SwaggerDoc()

// A CertificateSigningRequest asks a signer for a certificate. An approver approves or denies it, and
// the signer writes the certificate into its status. The cluster itself is the signer of client
// certificates for users.
var certificateRequestKind = define(
	Kind{
		GVK:      certificatesv1.SchemeGroupVersion.WithKind("CertificateSigningRequest"),
		Resource: "certificatesigningrequests", Singular: "certificatesigningrequest", ShortNames: []string{"csr"}, UnconditionalUpdate: true,
		Subresources: []Subresource{{
			Name: "approval", GVK: certificatesv1.SchemeGroupVersion.WithKind("CertificateSigningRequest"), Verbs: []string{"get", "patch", "update"},
		}},
	},
	func() *certificatesv1.CertificateSigningRequest { return &certificatesv1.CertificateSigningRequest{} },
	func() runtime.Object { return &certificatesv1.CertificateSigningRequestList{} },
	strategy[*certificatesv1.CertificateSigningRequest]{
		name: pathSegmentName,
		create: func(r *certificatesv1.CertificateSigningRequest) {
			r.Status = certificatesv1.CertificateSigningRequestStatus{}
		},
		update:               func(n, o *certificatesv1.CertificateSigningRequest) { o.Spec.DeepCopyInto(&n.Spec) }, // the spec is immutable, so that an approval stays valid
		statusUpdate:         keepApproval,
		setStatus:            func(dst, src *certificatesv1.CertificateSigningRequest) { dst.Status = src.Status },
		validate:             validateCertificateRequest,
		validateStatusUpdate: validateCertificateStatus,
		fields: func(r *certificatesv1.CertificateSigningRequest) fields.Set {
			return fields.Set{"spec.signerName": r.Spec.SignerName}
		},
		columns: []metav1.TableColumnDefinition{
			table.NameColumn,
			table.AgeColumn,
			table.Column("SignerName", "string", certificateRequestDoc["signerName"]),
			table.Column("Requestor", "string", certificateRequestDoc["username"]),
			table.Column("RequestedDuration", "string", certificateRequestDoc["expirationSeconds"]),
			table.Column("Condition", "string", certificatesv1.CertificateSigningRequestStatus{}.SwaggerDoc()["conditions"]),
		},
		row: func(r *certificatesv1.CertificateSigningRequest, now time.Time) []any {
			requested := "<none>"
			if s := r.Spec.ExpirationSeconds; s != nil {
				requested = duration.HumanDuration(time.Duration(*s) * time.Second)
			}
			return []any{r.Name, table.Age(r.CreationTimestamp, now), r.Spec.SignerName, r.Spec.Username, requested, requestStatusCell(r)}
		},
	},
)

func requestStatusCell(r *certificatesv1.CertificateSigningRequest) string {
	cell := "Pending"
	if requestCondition(r, certificatesv1.CertificateDenied) != nil {
		cell = "Denied"
	} else if requestCondition(r, certificatesv1.CertificateApproved) != nil {
		cell = "Approved"
	}
	if requestCondition(r, certificatesv1.CertificateFailed) != nil {
		cell += ",Failed"
	}
	if len(r.Status.Certificate) > 0 {
		cell += ",Issued"
	}
	return cell
}

// minCertificateSeconds is the shortest certificate lifetime that may be requested.
const minCertificateSeconds = 600

// maxSignerName is the length limit of spec.signerName, a domain and a path.
const maxSignerName = 571

var keyUsages = []certificatesv1.KeyUsage{
	certificatesv1.UsageSigning, certificatesv1.UsageDigitalSignature, certificatesv1.UsageContentCommitment, certificatesv1.UsageKeyEncipherment,
	certificatesv1.UsageKeyAgreement, certificatesv1.UsageDataEncipherment, certificatesv1.UsageCertSign, certificatesv1.UsageCRLSign,
	certificatesv1.UsageEncipherOnly, certificatesv1.UsageDecipherOnly, certificatesv1.UsageAny, certificatesv1.UsageServerAuth,
	certificatesv1.UsageClientAuth, certificatesv1.UsageCodeSigning, certificatesv1.UsageEmailProtection, certificatesv1.UsageSMIME,
	certificatesv1.UsageIPsecEndSystem, certificatesv1.UsageIPsecTunnel, certificatesv1.UsageIPsecUser, certificatesv1.UsageTimestamping,
	certificatesv1.UsageOCSPSigning, certificatesv1.UsageMicrosoftSGC, certificatesv1.UsageNetscapeSGC,
}

func validateCertificateRequest(r *certificatesv1.CertificateSigningRequest) field.ErrorList {
	spec := &r.Spec
	errs := validation.IsDomainPrefixedPath(specPath.Child("signerName"), spec.SignerName)
	if len(spec.SignerName) > maxSignerName {
		errs = append(errs, field.TooLong(specPath.Child("signerName"), "", maxSignerName))
	}
	if s := spec.ExpirationSeconds; s != nil && *s < minCertificateSeconds {
		errs = append(errs, field.Invalid(specPath.Child("expirationSeconds"), *s, fmt.Sprintf("must be at least %d (10 minutes)", minCertificateSeconds)))
	}
	usages := specPath.Child("usages")
	if len(spec.Usages) == 0 {
		errs = append(errs, field.Required(usages, ""))
	}
	for i, usage := range spec.Usages {
		errs = append(errs, validate.OneOf(usage, keyUsages, usages.Index(i))...)
		if slices.Contains(spec.Usages[:i], usage) {
			errs = append(errs, field.Duplicate(usages.Index(i), usage))
		}
	}
	if len(errs) > 0 {
		return errs
	}
	var err error
	if spec.SignerName == certificatesv1.KubeAPIServerClientSignerName {
		_, err = UserRequest(r)
	} else {
		_, err = parseSigningRequest(spec.Request)
	}
	if err != nil {
		return field.ErrorList{field.Invalid(specPath.Child("request"), field.OmitValueType{}, err.Error())}
	}
	return nil
}

// PrepareForApproval prepares and validates a write to the approval subresource. It makes n equal to o
// except for the conditions, annotations and managed fields.
func PrepareForApproval(n, o *certificatesv1.CertificateSigningRequest) field.ErrorList {
	certificateRequestKind.PrepareForStatusUpdate(n, o)
	n.Status.Certificate = o.Status.Certificate
	return validateRequestConditions(n, o)
}

// approvalConditions are the conditions that only the approval subresource may add.
var approvalConditions = []certificatesv1.RequestConditionType{certificatesv1.CertificateApproved, certificatesv1.CertificateDenied}

// keepApproval restores the stored Approved and Denied conditions, which are immutable.
func keepApproval(n, o *certificatesv1.CertificateSigningRequest) {
	for i, c := range n.Status.Conditions {
		if was := requestCondition(o, c.Type); was != nil && slices.Contains(approvalConditions, c.Type) {
			n.Status.Conditions[i] = *was
		}
	}
}

// requestCondition returns the request's condition of a type, nil if it has none.
func requestCondition(r *certificatesv1.CertificateSigningRequest, t certificatesv1.RequestConditionType) *certificatesv1.CertificateSigningRequestCondition {
	at := slices.IndexFunc(r.Status.Conditions, func(c certificatesv1.CertificateSigningRequestCondition) bool { return c.Type == t })
	if at < 0 {
		return nil
	}
	return &r.Status.Conditions[at]
}

// validateCertificateStatus checks what a signer writes.
func validateCertificateStatus(n, o *certificatesv1.CertificateSigningRequest) field.ErrorList {
	errs := validateRequestConditions(n, o)
	for _, t := range approvalConditions {
		if requestCondition(n, t) != nil && requestCondition(o, t) == nil {
			errs = append(errs, field.Forbidden(field.NewPath("status", "conditions"), fmt.Sprintf("a condition of type %q is added through the subresource approval", t)))
		}
	}
	certificate := field.NewPath("status", "certificate")
	switch {
	case bytes.Equal(n.Status.Certificate, o.Status.Certificate):
	case len(o.Status.Certificate) > 0:
		errs = append(errs, field.Forbidden(certificate, "updates may not modify existing certificate content"))
	default:
		if err := checkCertificates(n.Status.Certificate); err != nil {
			errs = append(errs, field.Invalid(certificate, field.OmitValueType{}, err.Error()))
		}
	}
	return errs
}

func validateRequestConditions(n, o *certificatesv1.CertificateSigningRequest) field.ErrorList {
	var errs field.ErrorList
	path := field.NewPath("status", "conditions")
	permanent := append([]certificatesv1.RequestConditionType{certificatesv1.CertificateFailed}, approvalConditions...)
	for i, c := range n.Status.Conditions {
		if c.Type == "" {
			errs = append(errs, field.Required(path.Index(i).Child("type"), ""))
		}
		if requestCondition(n, c.Type) != &n.Status.Conditions[i] {
			errs = append(errs, field.Duplicate(path.Index(i).Child("type"), c.Type))
		}
		supported := []corev1.ConditionStatus{corev1.ConditionTrue, corev1.ConditionFalse, corev1.ConditionUnknown}
		if slices.Contains(permanent, c.Type) {
			supported = supported[:1]
		}
		errs = append(errs, validate.OneOf(c.Status, supported, path.Index(i).Child("status"))...)
	}
	for _, t := range permanent {
		if requestCondition(o, t) != nil && requestCondition(n, t) == nil {
			errs = append(errs, field.Forbidden(path, fmt.Sprintf("updates may not remove a condition of type %q", t)))
		}
	}
	if requestCondition(n, certificatesv1.CertificateApproved) != nil && requestCondition(n, certificatesv1.CertificateDenied) != nil {
		errs = append(errs, field.Invalid(path, certificatesv1.CertificateDenied, "Approved and Denied conditions are mutually exclusive"))
	}
	return errs
}

// checkCertificates returns an error unless text has one or more PEM certificates and no other block.
func checkCertificates(text []byte) error {
	for found := false; ; found = true {
		block, rest := pem.Decode(text)
		switch {
		case block == nil && found:
			return nil
		case block == nil || block.Type != "CERTIFICATE" || len(block.Headers) > 0:
			return errors.New("must be PEM of one CERTIFICATE or several, without headers")
		}
		if _, err := x509.ParseCertificate(block.Bytes); err != nil {
			return err
		}
		text = rest
	}
}
