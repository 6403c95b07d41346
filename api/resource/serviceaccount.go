package resource

import (
	"time"

	authenticationv1 "k8s.io/api/authentication/v1"
	corev1 "k8s.io/api/core/v1"
	apivalidation "k8s.io/apimachinery/pkg/api/validation"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"

	"github.com/shepherd-project/shepherd/api/resource/internal/table"
)

var serviceAccountKind = define(
	Kind{
		GVK: corev1.SchemeGroupVersion.WithKind("ServiceAccount"), Resource: "serviceaccounts", Singular: "serviceaccount",
		ShortNames: []string{"sa"}, Namespaced: true, UnconditionalUpdate: true,
		Subresources: []Subresource{
			{Name: "token", GVK: authenticationv1.SchemeGroupVersion.WithKind("TokenRequest"), Verbs: []string{"create"}},
		},
	},
	func() *corev1.ServiceAccount { return &corev1.ServiceAccount{} },
	func() runtime.Object { return &corev1.ServiceAccountList{} },
	strategy[*corev1.ServiceAccount]{
		name: apivalidation.ValidateServiceAccountName,
		defaults: func(s *corev1.ServiceAccount) {
			for i, ref := range s.Secrets {
				s.Secrets[i] = corev1.ObjectReference{Name: ref.Name}
			}
		},
		columns: []metav1.TableColumnDefinition{
			table.NameColumn,
			table.Column("Secrets", "string", corev1.ServiceAccount{}.SwaggerDoc()["secrets"]),
			table.AgeColumn,
		},
		row: func(s *corev1.ServiceAccount, now time.Time) []any {
			return []any{s.Name, int64(len(s.Secrets)), table.Age(s.CreationTimestamp, now)}
		},
	},
)
