package volumes

import (
	"context"
	"errors"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/runtime"
	clienttesting "k8s.io/client-go/testing"

	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/cluster/health/findings"
)

func TestList(t *testing.T) {
	client, api := newClient(t, "")
	var unreported error
	get := func(_ context.Context, _ string, into any) error {
		if now := time.Now(); unreported == nil {
			*into.(*findings.Report) = findings.Report{Time: now, Claims: []findings.Claim{
				{Namespace: "shop", Name: "data", LeftOut: true},
				{Namespace: "shop", Name: "plain", Bytes: &wire.Fill{Used: 1 << 28, Capacity: 1 << 30}, LastBackup: now.Add(-5 * time.Hour)},
			}, Kept: []findings.KeptVolume{
				{Namespace: "old", Claim: "db\x1b[2J\nforged", Size: 1 << 30, Until: time.Unix(1e9, 0), Remedy: "run `it`"},
			}}
		}
		return unreported
	}
	want := func(namespace string, lines ...string) {
		t.Helper()
		var out strings.Builder
		client.Out, client.Progress = &out, &out
		err := client.List(t.Context(), namespace, get)
		if got := strings.Join(strings.Fields(out.String()), " "); err != nil || got != strings.Join(lines, " ") {
			t.Errorf("got the error %v and\n%s\nwant\n%s", err, &out, strings.Join(lines, "\n"))
		}
	}
	const kept = "DELETED CLAIM SIZE NODE KEPT UNTIL TO GET IT BACK old/db [2J forged 1.0 GiB <none> 2001-09-09T01:46:40Z run `it`"
	want("", "CLAIM SIZE NODE CLASS USED BACKUP COPIES COMPARED",
		"shop/data 0 a <none> unknown left out a: Current, b: Stale never", "shop/plain 0 a <none> 256 MiB (25%) 5h ago - -", kept)
	want("old", kept)
	want("blog", "No claims found.")

	api.PrependReactor("list", "*", func(action clienttesting.Action) (bool, runtime.Object, error) {
		return action.GetNamespace() == "", nil, apierrors.NewForbidden(corev1.Resource(action.GetResource().Resource), "", nil)
	})
	unreported = errors.New("no leader")
	want("", "Warning: the usage and the backups are unknown: no leader", "CLAIM SIZE NODE CLASS USED BACKUP",
		"shop/data 0 <none> <none> unknown unknown", "shop/plain 0 <none> <none> unknown unknown")
}
