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

// NameColumn and AgeColumn open and close nearly every table.
var (
	NameColumn = metav1.TableColumnDefinition{Name: "Name", Type: "string", Format: "name", Description: objectMetaDoc["name"]}
	AgeColumn  = metav1.TableColumnDefinition{Name: "Age", Type: "string", Description: objectMetaDoc["creationTimestamp"]}
)

// Column is shown always, wide under -o wide only.
func Column(name, typ, description string) metav1.TableColumnDefinition {
	return metav1.TableColumnDefinition{Name: name, Type: typ, Description: description}
}

func Wide(name, typ, description string) metav1.TableColumnDefinition {
	return metav1.TableColumnDefinition{Name: name, Type: typ, Description: description, Priority: 1}
}

const (
	None    = "<none>"
	Unknown = "<unknown>"
	Unset   = "<unset>"
)

// Age prints the time since t as kubectl does.
func Age(t metav1.Time, now time.Time) string { return Since(t.Time, now) }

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

// FirstOf joins at most limit of the texts and says how many more there are.
func FirstOf(texts []string, limit int) string {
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

func OrUnknown(text string) string {
	if text == "" {
		return Unknown
	}
	return text
}

// CreatedColumn stands where others have their age: what a role allows does not
// depend on how long it has been there.
var CreatedColumn = metav1.TableColumnDefinition{Name: "Created At", Type: "date", Description: objectMetaDoc["creationTimestamp"]}

func CreatedAt(obj metav1.Object) string {
	return obj.GetCreationTimestamp().UTC().Format(time.RFC3339)
}
