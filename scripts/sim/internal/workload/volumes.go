package workload

import (
	"fmt"
	"net/http"
	"strings"

	"github.com/shepherd-project/shepherd/scripts/sim/internal/csidriver"
)

const storage = "/apis/storage.k8s.io/v1"

// HasCSIVolume reports whether a pod of this name needs a volume of package csidriver to start.
func HasCSIVolume(pod string) bool {
	return strings.HasPrefix(pod, "disk-") || strings.HasPrefix(pod, "mover-")
}

// HasReplicatedVolume reports whether a pod of this name writes to one.
func HasReplicatedVolume(pod string) bool {
	return strings.HasPrefix(pod, "mirrored-") || strings.HasPrefix(pod, "sqlite-")
}

// replicatedObjects are a StatefulSet and a Deployment that ask for no fencing, and a fenced Deployment without a volume.
func replicatedObjects() [][2]string {
	const class = `"storageClassName":"replicated",`
	return [][2]string{
		{apps + "/statefulsets", mounting(set("mirrored", claims(class), ""))},
		{core + "/persistentvolumeclaims", `{"metadata":{"name":"sqlite"},"spec":` + claim(class) + `}`},
		{apps + "/deployments", withVolume(set("sqlite", rolling(1, 0, 1), ""), `"persistentVolumeClaim":{"claimName":"sqlite"}`)},
		{apps + "/deployments", set("sole", `"strategy":{"type":"Recreate"},`, fence)},
	}
}

// claim is the spec of a single-node claim. class is empty for the default, or ends with a comma.
func claim(class string) string {
	return `{` + class + `"accessModes":["ReadWriteOnce"],"resources":{"requests":{"storage":"1Mi"}}}`
}

// claims gives each pod of a StatefulSet a volume, which is deleted when the set shrinks.
func claims(class string) string {
	return `"persistentVolumeClaimRetentionPolicy":{"whenScaled":"Delete"},"volumeClaimTemplates":[{"metadata":{"name":"data"},"spec":` + claim(class) + `}],`
}

// deleteRetainedClaims deletes the claims of the third pods, if those are gone. As in Kubernetes, a
// set that shrinks retains the claims of a pod that does not exist at that moment.
func (w *Workload) deleteRetainedClaims() error {
	for _, pod := range []string{"db-2", "disk-2"} {
		err := w.Send(http.MethodGet, core+"/pods/"+pod, "")
		if HasCode(err, http.StatusNotFound) {
			err = w.Send(http.MethodDelete, core+"/persistentvolumeclaims/data-"+pod, "")
		}
		if err != nil && !HasCode(err, http.StatusNotFound) {
			return err
		}
	}
	return nil
}

// mounting makes the container of a set mount the volume "data".
func mounting(set string) string {
	return strings.Replace(set, `"image"`, `"volumeMounts":[{"name":"data","mountPath":"/data"}],"image"`, 1)
}

// withVolume also gives that volume a source.
func withVolume(set, source string) string {
	return strings.Replace(mounting(set), `"containers"`, `"volumes":[{"name":"data",`+source+`}],"containers"`, 1)
}

// csiObjects are a fenced StatefulSet, whose volumes can be taken from a lost node, and a Deployment whose
// new pod wants the volume while the old one has it.
func csiObjects() [][2]string {
	return [][2]string{
		{storage + "/csidrivers", fmt.Sprintf(`{"metadata":{"name":%q},"spec":{"podInfoOnMount":true}}`, csidriver.Attaching)},
		{storage + "/csidrivers", fmt.Sprintf(`{"metadata":{"name":%q},"spec":{"podInfoOnMount":true,"attachRequired":false,"volumeLifecycleModes":["Persistent","Ephemeral"]}}`, csidriver.Direct)},
		{storage + "/storageclasses", fmt.Sprintf(`{"metadata":{"name":"attaching"},"provisioner":%q,"volumeBindingMode":"WaitForFirstConsumer"}`, csidriver.Attaching)},
		{storage + "/storageclasses", fmt.Sprintf(`{"metadata":{"name":"direct"},"provisioner":%q}`, csidriver.Direct)},
		{apps + "/statefulsets", mounting(set("disk", `"replicas":2,"podManagementPolicy":"Parallel",`+claims(`"storageClassName":"attaching",`), fence))},
		{core + "/persistentvolumeclaims", `{"metadata":{"name":"mover"},"spec":` + claim(`"storageClassName":"direct",`) + `}`},
		{apps + "/deployments", withVolume(set("mover", rolling(1, 0, 1), ""), `"persistentVolumeClaim":{"claimName":"mover"}`)},
	}
}

// refusedSet returns a DaemonSet with a volume that the driver refuses.
func refusedSet(name string) string {
	return withVolume(set(name, "", ""), fmt.Sprintf(`"csi":{"driver":%q}`, csidriver.Direct))
}

// moveTo returns the patch that starts a rollout of a set, and makes its pods prefer one node.
func moveTo(node string) string {
	return fmt.Sprintf(`{"spec":{"template":{"spec":{"affinity":{"nodeAffinity":{"preferredDuringSchedulingIgnoredDuringExecution":[{"weight":100,
		"preference":{"matchExpressions":[{"key":"kubernetes.io/hostname","operator":"In","values":[%q]}]}}]}}}}}}`, node)
}
