package wire

const (
	// LabelControlPlane is the label by which charts find the nodes that have a server.
	LabelControlPlane = "node-role.kubernetes.io/control-plane"
	// AnnotationControlPlane says that the cluster has given its Node LabelControlPlane, and no user.
	AnnotationControlPlane = "shepherd.io/control-plane"
)
