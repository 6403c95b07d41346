// Package table has the columns and cell formats that the kinds share in server-side printing
// (metav1.Table). Each kind defines its own columns and row.
package table

import (
	"fmt"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/duration"
)

var objectMetaDoc = metav1.ObjectMeta{}.SwaggerDoc()

// NameColumn and AgeColumn are the first and the last column of nearly every table.
var (
	NameColumn = metav1.TableColumnDefinition{Name: "Name", Type: "string", Format: "name", Description: objectMetaDoc["name"]}
	AgeColumn  = metav1.TableColumnDefinition{Name: "Age", Type: "string", Description: objectMetaDoc["creationTimestamp"]}
)

// Column defines a column that is always shown.
func Column(name, typ, description string) metav1.TableColumnDefinition {
	return metav1.TableColumnDefinition{Name: name, Type: typ, Description: description}
}

// WideColumn defines a column that is shown only with -o wide.
func WideColumn(name, typ, description string) metav1.TableColumnDefinition {
	return metav1.TableColumnDefinition{Name: name, Type: typ, Description: description, Priority: 1}
}

// The cells for absent values.
const (
	None    = "<none>"
	Unknown = "<unknown>"
	Unset   = "<unset>"
)

// Age prints the time since t as kubectl does.
func Age(t metav1.Time, now time.Time) string { return Since(t.Time, now) }

// Since is Age for a time.Time.
func Since(t, now time.Time) string {
	if t.IsZero() {
		return Unknown
	}
	return duration.HumanDuration(now.Sub(t))
}

// OrNone prints an absent text as <none>.
func OrNone(text string) string {
	if text == "" {
		return None
	}
	return text
}

// List joins at most limit of the texts, and adds how many more there are.
func List(texts []string, limit int) string {
	if len(texts) == 0 {
		return Unset
	}
	if len(texts) > limit {
		return fmt.Sprintf("%s + %d more...", strings.Join(texts[:limit], ","), len(texts)-limit)
	}
	return strings.Join(texts, ",")
}

// ContainerCells returns the names and images of containers.
func ContainerCells(containers []corev1.Container) (names, images string) {
	var n, i []string
	for _, c := range containers {
		n = append(n, c.Name)
		i = append(i, c.Image)
	}
	return strings.Join(n, ","), strings.Join(i, ",")
}

// OrUnknown prints an absent text as <unknown>.
func OrUnknown(text string) string {
	if text == "" {
		return Unknown
	}
	return text
}

// CreatedColumn replaces AgeColumn for some kinds, as in Kubernetes.
var CreatedColumn = metav1.TableColumnDefinition{Name: "Created At", Type: "date", Description: objectMetaDoc["creationTimestamp"]}

// CreatedAt returns the cell of CreatedColumn.
func CreatedAt(obj metav1.Object) string {
	return obj.GetCreationTimestamp().UTC().Format(time.RFC3339)
}
