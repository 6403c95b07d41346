package machine

import (
	"cmp"

	"k8s.io/apimachinery/pkg/util/version"
)

// Older is false if a version is unknown.
func Older(a, b string) bool {
	va, errA := version.ParseSemantic(a)
	vb, errB := version.ParseSemantic(b)
	return errA == nil && errB == nil && va.LessThan(vb)
}

func OrEarlier(version string) string { return cmp.Or(version, "an earlier release") }
