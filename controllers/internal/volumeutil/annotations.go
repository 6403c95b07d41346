package volumeutil

const AnnotationBindCompleted = "pv.kubernetes.io/bind-completed"

const AnnotationBoundByController = "pv.kubernetes.io/bound-by-controller"

const AnnotationProvisionedBy = "pv.kubernetes.io/provisioned-by"

const AnnotationSelectedNode = "volume.kubernetes.io/selected-node"

const AnnotationProvisioner = "volume.kubernetes.io/storage-provisioner"

const AnnotationOldProvisioner = "volume.beta.kubernetes.io/storage-provisioner"

// A driver's external-resizer expands and modifies bound volumes, and owns that part of a claim's
// status. This file has what it expects of the cluster.

// AnnotationPreResizeCapacity is the size of the file system on a volume that has grown.
const AnnotationPreResizeCapacity = "volume.alpha.kubernetes.io/pre-resize-capacity"

// NoProvisioner is that of a class whose volumes an administrator makes.
const NoProvisioner = "kubernetes.io/no-provisioner"

// LocalClass is the class that every cluster has.
const LocalClass = "local"
