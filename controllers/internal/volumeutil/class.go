package volumeutil

import (
	storagev1 "k8s.io/api/storage/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/shepherd-project/shepherd/api/resource"
	"github.com/shepherd-project/shepherd/controllers/internal/plan"
	"github.com/shepherd-project/shepherd/controllers/internal/res"
)

// k3sClass is the class that manifests for k3s name.
const k3sClass = "local-path"

// LookupClass returns a StorageClass, or nil. Unless k3s's class exists, it gives local volumes. No
// object is stored for that, because it would keep the real provisioner from being installed.
func LookupClass(w *plan.World, name string) *storagev1.StorageClass {
	class := plan.Lookup[*storagev1.StorageClass](w, res.StorageClasses, "", name)
	if class != nil || name != k3sClass {
		return class
	}
	return &storagev1.StorageClass{
		ObjectMeta: metav1.ObjectMeta{Name: name}, Provisioner: resource.LocalProvisioner, VolumeBindingMode: new(storagev1.VolumeBindingWaitForFirstConsumer),
	}
}
