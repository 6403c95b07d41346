package resource

import (
	"time"

	corev1 "k8s.io/api/core/v1"
	apivalidation "k8s.io/apimachinery/pkg/api/validation"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/util/validation/field"

	"github.com/shepherd-project/shepherd/api/resource/internal/podspec"
	"github.com/shepherd-project/shepherd/api/resource/internal/table"
)

// PodTemplates are stored for clients. The cluster creates no pods from them.
var podTemplateKind = define(
	Kind{
		GVK: corev1.SchemeGroupVersion.WithKind("PodTemplate"), Resource: "podtemplates", Singular: "podtemplate",
		Namespaced: true, UnconditionalUpdate: true,
	},
	func() *corev1.PodTemplate { return &corev1.PodTemplate{} },
	func() runtime.Object { return &corev1.PodTemplateList{} },
	strategy[*corev1.PodTemplate]{
		name:     apivalidation.NameIsDNSSubdomain,
		defaults: func(t *corev1.PodTemplate) { podspec.Default(&t.Template.Spec) },
		spec:     func(t *corev1.PodTemplate) any { return t.Template },
		validate: func(t *corev1.PodTemplate) field.ErrorList {
			return podspec.ValidateTemplate(&t.Template, field.NewPath("template"))
		},
		columns: []metav1.TableColumnDefinition{
			table.NameColumn,
			table.Column("Containers", "string", "Names of each container in the template."),
			table.Column("Images", "string", "Images referenced by each container in the template."),
			table.Column("Pod Labels", "string", "The labels for the pod template."),
		},
		row: func(t *corev1.PodTemplate, _ time.Time) []any {
			containers, images := table.ContainerCells(t.Template.Spec.Containers)
			return []any{t.Name, containers, images, labels.FormatLabels(t.Template.Labels)}
		},
	},
)
