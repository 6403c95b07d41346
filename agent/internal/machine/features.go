package machine

import (
	"errors"
	"fmt"
	"maps"
	"slices"

	"github.com/hashicorp/go-hclog"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/utils/ptr"

	"github.com/shepherd-project/shepherd/agent/internal/podspec"
	"github.com/shepherd-project/shepherd/agent/runtime"
	"github.com/shepherd-project/shepherd/agent/runtime/apparmor"
	"github.com/shepherd-project/shepherd/api/wire/nodefeature"
	"github.com/shepherd-project/shepherd/api/wire/poddata"
)

// Features that every node of this version declares.
const (
	// featureFence lets the scheduler bind fenced pods here.
	featureFence = "FencedPods"
	// featureTokens says that pods can get service account tokens. Servers wait until all nodes declare it.
	featureTokens = "ServiceAccountTokens"
)

// readByLastRelease are features that every agent has, and that only servers of v0.11.0 ask for. Without them,
// such a server would refuse pods, and would erase the volumes of deleted claims early.
var readByLastRelease = []string{
	"BidirectionalMounts", "BlockVolumes", "CARotation", "ContainerRestartRules", "DeletedVolumes", "EnvFiles",
	"HostnameFQDN", "ImageVolumes", "InPlaceResize", "LocalVolumeGrowth", "NamespaceImages", "PodLevelResources",
	"StrictSupplementalGroups",
}

// Features maps each node feature to the reason why this host cannot provide it, or to nil.
// It does not change while the agent runs.
type Features map[string]error

// ProbeFeatures checks the host, and logs the features that it lacks.
func ProbeFeatures(r *runtime.Runtime, kubeletDir string, logger hclog.Logger) Features {
	f := Features{
		nodefeature.AppArmor:         apparmor.Check(),
		nodefeature.LocalhostSeccomp: podspec.CheckLocalhostSeccomp(kubeletDir),
		nodefeature.UserNamespaces:   r.CheckUserNamespaces(),
		nodefeature.CSI:              checkCSI(kubeletDir),
		nodefeature.HugePages:        r.CheckHugePages(),
		poddata.Feature:              nil,
	}
	for _, name := range slices.Sorted(maps.Keys(f)) {
		if f[name] != nil {
			logger.Info("node feature unavailable: pods that need it cannot run here", "feature", name, "reason", f[name])
		}
	}
	return f
}

// checkCSI says why the node cannot run CSI drivers.
func checkCSI(kubeletDir string) error {
	if kubeletDir == "" {
		return errors.New("--kubelet-dir is empty")
	}
	return nil
}

// Declared is the Node's status.declaredFeatures.
func (f Features) Declared() []string {
	names := []string{featureFence, featureTokens, nodefeature.Probes, nodefeature.PublicTunnels,
		nodefeature.VolumeMoves, nodefeature.VolumeLabels}
	names = slices.Concat(names, nodefeature.Recent, readByLastRelease)
	for name, err := range f {
		if err == nil {
			names = append(names, name)
		}
	}
	slices.Sort(names)
	return names
}

// Check says why the pod cannot start here. The servers check that too, but the host may have
// changed since the pod was bound.
func (f Features) Check(pod *corev1.Pod) error {
	for _, need := range nodefeature.Needs(&pod.Spec) {
		if err := f[need.Feature]; err != nil {
			return fmt.Errorf("this node lacks the feature %s: %w", need, err)
		}
	}
	return nil
}

// DescribeRuntime repeats declared features in the fields where Kubernetes' clients look for them.
func (f Features) DescribeRuntime(st *corev1.NodeStatus) {
	st.Features = &corev1.NodeFeatures{SupplementalGroupsPolicy: ptr.To(true)}
	has := &corev1.NodeRuntimeHandlerFeatures{RecursiveReadOnlyMounts: ptr.To(true), UserNamespaces: ptr.To(f[nodefeature.UserNamespaces] == nil)}
	st.RuntimeHandlers = []corev1.NodeRuntimeHandler{{Features: has}, {Name: "runc", Features: has}} // the default, and its name in a RuntimeClass
}
