package deploy

import (
	"fmt"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/shepherd-project/shepherd/api/nodefeature"
	"github.com/shepherd-project/shepherd/api/resource"
	"github.com/shepherd-project/shepherd/api/volumemove"
)

// The backup has the claim on a, which has lost the directory. Node c is not listed.
func TestPlanOfDisks(t *testing.T) {
	onB := volumemove.Place{Node: "b", Volume: "pvc-2"}
	labelled := func(uid types.UID) volumemove.Directory {
		return volumemove.Directory{Place: onB, Claim: "shop/data", UIDs: []types.UID{uid}, Revision: 110}
	}
	for want, c := range map[string]struct {
		found              volumemove.Directory
		hadLabels, decided bool
	}{
		"will get its newest data: local-volumes/pvc-2 on node b": {labelled("u"), true, true},
		"Its data stays in local-volumes/pvc-2 on node b":         {labelled("later"), true, false},
		"are asked if they return: c":                             {volumemove.Directory{Place: onB}, true, false},
		"may be in local-volumes/pvc-2 on node b":                 {volumemove.Directory{Place: onB}, false, true},
	} {
		d := &disks{revision: 100, byNode: map[string][]volumemove.Directory{"a": nil, "b": {c.found}}}
		for _, name := range []string{"a", "b", "c"} {
			node := corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: name}}
			node.Status.DeclaredFeatures = []string{nodefeature.VolumeMoves}
			if c.hadLabels {
				node.Status.DeclaredFeatures = append(node.Status.DeclaredFeatures, nodefeature.VolumeLabels)
			}
			d.saved.Nodes = append(d.saved.Nodes, node)
		}
		v := corev1.PersistentVolume{ObjectMeta: metav1.ObjectMeta{Name: "pvc-1"}}
		v.Spec.Local = &corev1.LocalVolumeSource{Path: v.Name}
		v.Spec.NodeAffinity = resource.OnNode("a")
		v.Spec.ClaimRef = &corev1.ObjectReference{UID: "u"}
		d.saved.Volumes = append(d.saved.Volumes, v)
		claim := metav1.ObjectMeta{Namespace: "shop", Name: "data", UID: "u"}
		d.saved.Claims = append(d.saved.Claims, corev1.PersistentVolumeClaim{ObjectMeta: claim})
		if p, decided := d.plan(nil); !strings.Contains(fmt.Sprint(p), want) || (len(decided) > 0) != c.decided {
			t.Errorf("the plan is %v for %v, want %q", p, decided, want)
		}
	}
}
