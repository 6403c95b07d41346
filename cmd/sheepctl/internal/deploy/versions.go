package deploy

import (
	"cmp"

	"k8s.io/apimachinery/pkg/util/version"
)

// older is false if a version is unknown.
func older(a, b string) bool {
	va, errA := version.ParseSemantic(a)
	vb, errB := version.ParseSemantic(b)
	return errA == nil && errB == nil && va.LessThan(vb)
}

func orEarlier(version string) string { return cmp.Or(version, "an earlier release") }
