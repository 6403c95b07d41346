package podspec

import (
	"fmt"
	"maps"
	"strings"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	"k8s.io/apimachinery/pkg/util/validation/field"

	"github.com/shepherd-project/shepherd/api/resource/internal/resourcelist"
)

func isHugePagesMedium(m corev1.StorageMedium) bool {
	return m == corev1.StorageMediumHugePages || strings.HasPrefix(string(m), string(corev1.StorageMediumHugePagesPrefix))
}

// pageSize is the size in a name such as hugepages-2Mi, in bytes; 0 if it is invalid.
func pageSize[T ~string](name T) int64 {
	_, text, _ := strings.Cut(string(name), "-")
	if strings.ContainsAny(text, "eE") { // a large exponent takes long to evaluate
		return 0
	}
	size, err := resource.ParseQuantity(text)
	if err != nil || size.Sign() <= 0 || size.MilliValue()%1000 != 0 {
		return 0
	}
	return size.Value()
}

func validateHugePages(r *corev1.ResourceRequirements, path *field.Path) (errs field.ErrorList) {
	huge, compute := false, false
	check := func(kind string, list corev1.ResourceList) {
		for name, amount := range list {
			compute = compute || name == corev1.ResourceCPU || name == corev1.ResourceMemory
			if !resourcelist.IsHugePages(name) {
				continue
			}
			huge = true
			if size := pageSize(name); size <= 0 || amount.Value()%size != 0 {
				errs = append(errs, field.Invalid(path.Child(kind).Key(string(name)), amount.String(), "must be a multiple of the page size, as in hugepages-2Mi: 4Mi"))
			}
		}
	}
	check("limits", r.Limits)
	check("requests", r.Requests)
	if huge && !compute {
		errs = append(errs, field.Forbidden(path, "HugePages require cpu or memory"))
	}
	return errs
}

// validateHugePagesVolumes checks that each emptyDir of huge pages has one page size that the pod requests.
func validateHugePagesVolumes(s *corev1.PodSpec, path *field.Path) (errs field.ErrorList) {
	var sizes map[int64]bool
	for i := range s.Volumes {
		e := s.Volumes[i].EmptyDir
		if e == nil || !isHugePagesMedium(e.Medium) {
			continue
		}
		if sizes == nil {
			sizes = pageSizes(s)
		}
		at := path.Child("volumes").Index(i).Child("emptyDir", "medium")
		switch plain := e.Medium == corev1.StorageMediumHugePages; {
		case plain && len(sizes) > 1:
			errs = append(errs, field.Invalid(at, e.Medium, fmt.Sprintf("the pod requests %d page sizes; name one, as in HugePages-2Mi", len(sizes))))
		case len(sizes) == 0 || !plain && !sizes[pageSize(e.Medium)]:
			errs = append(errs, field.Invalid(at, e.Medium, "the pod requests no such pages; add a limit, as in hugepages-2Mi: 4Mi"))
		}
	}
	return errs
}

func pageSizes(s *corev1.PodSpec) map[int64]bool {
	_, limits := containerTotals(s)
	if s.Resources != nil {
		maps.Copy(limits, s.Resources.Limits)
	}
	sizes := map[int64]bool{}
	for name, amount := range limits {
		if resourcelist.IsHugePages(name) && !amount.IsZero() {
			sizes[pageSize(name)] = true
		}
	}
	return sizes
}
