package volumeutil

// Annotations that users, provisioners and backup programs of Kubernetes know.
const (
	AnnotationBindCompleted     = "pv.kubernetes.io/bind-completed"
	AnnotationBoundByController = "pv.kubernetes.io/bound-by-controller"
	AnnotationProvisionedBy     = "pv.kubernetes.io/provisioned-by"
	AnnotationSelectedNode      = "volume.kubernetes.io/selected-node"
	AnnotationProvisioner       = "volume.kubernetes.io/storage-provisioner"
	AnnotationOldProvisioner    = "volume.beta.kubernetes.io/storage-provisioner"
	// AnnotationPreResizeCapacity is the size of the file system on a volume that has grown.
	AnnotationPreResizeCapacity = "volume.alpha.kubernetes.io/pre-resize-capacity"
)

// NoProvisioner is the provisioner of a class whose volumes an administrator creates.
const NoProvisioner = "kubernetes.io/no-provisioner"

// LocalClass is the class that every cluster has.
const LocalClass = "local"
