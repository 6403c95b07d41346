package notify

import (
	"fmt"
	"strings"
	"testing"

	"github.com/shepherd-project/shepherd/api/findings"
)

func TestAProblemHasNoTextOfAContainer(t *testing.T) {
	crash := findings.Finding{
		Key: "workload:pod/shop/web", Subject: "pod/shop/web", Namespace: "shop", Status: findings.Failed,
		Message: "container web exited with code 1", Detail: "password=hunter2",
	}
	got := fmt.Sprintf("%+v", observe(&findings.Report{Findings: []findings.Finding{crash}}, nil).Sightings)
	if strings.Contains(got, "hunter2") || !strings.Contains(got, crash.Message) {
		t.Errorf("got %s", got)
	}
}
