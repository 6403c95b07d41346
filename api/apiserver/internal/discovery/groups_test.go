package discovery

import (
	"testing"

	"github.com/shepherd-project/shepherd/api/resource"
)

// kubectl top takes the first version in the list, and other clients take the preferred one.
func TestMetricsPreferTheStableVersion(t *testing.T) {
	stable := &resource.Kind{GVK: resource.NodeMetrics.GVK.GroupKind().WithVersion("v1")}
	_, versions := groupVersions([]*resource.Kind{resource.NodeMetrics, stable}, nil)
	got := apiGroupList(versions).Groups[0]
	if len(got.Versions) != 2 || got.Versions[0].Version != "v1" || got.PreferredVersion.Version != "v1" {
		t.Errorf("got %v, want v1 before v1beta1", got)
	}
}
