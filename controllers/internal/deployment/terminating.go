package deployment

import (
	appsv1 "k8s.io/api/apps/v1"

	"github.com/shepherd-project/shepherd/controllers/internal/podutil"
)

// terminating counts the pods of a ReplicaSet that are being deleted, and have not ended yet.
func (r *pass) terminating(set *appsv1.ReplicaSet) (n int32) {
	for _, pod := range r.podsOf.By(set) {
		if pod.DeletionTimestamp != nil && !podutil.Finished(pod) {
			n++
		}
	}
	return n
}
